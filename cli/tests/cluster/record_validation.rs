//! Brokers validate records before they store them.
