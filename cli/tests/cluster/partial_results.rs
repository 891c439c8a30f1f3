//! The console and the command line say when a result is incomplete.
