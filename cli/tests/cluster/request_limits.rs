//! The work, memory and response size of a request are bounded.
