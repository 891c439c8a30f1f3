//! `tidelog token`: delegation tokens from the command line.
