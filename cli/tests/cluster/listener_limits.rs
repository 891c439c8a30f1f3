//! Every listener limits the number and the lifetime of its connections.
