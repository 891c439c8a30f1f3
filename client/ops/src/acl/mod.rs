//! Who may do what, as people read and write it, for commands and pages alike.
//!
//! [`words`] has rules as sentences and as commands, [`verdict`] says whether somebody may do
//! something and why, as brokers decide it, and [`warnings`] tell what surprises people about a
//! rule that they are about to make.

pub mod verdict;
pub mod warnings;
pub mod words;
