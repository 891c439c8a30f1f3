//! Partitions as clients use them, whatever they speak: [`produce`] takes records, [`read`] gives
//! them back, [`find`] says what is here. Their errors are their own; each protocol has words for
//! them.

pub mod find;
pub mod read;
