//! Disks that are full, return errors or return wrong bytes.

mod damage;
mod writes;
