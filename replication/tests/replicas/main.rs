//! Tests with several nodes in one process. Each node has its own runtime, so that it can be killed
//! at any point.

mod coming;
mod crash;
mod elections;
mod ended;
mod far;
mod fencing;
mod forming;
mod lease;
mod moving;
mod reading;
mod resting;
mod room;
