//! Removed users and expired certificates lose their connections.
