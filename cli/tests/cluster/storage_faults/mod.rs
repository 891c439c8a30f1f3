//! Disks that are full, return errors or return wrong bytes.

mod reads;
mod space;
