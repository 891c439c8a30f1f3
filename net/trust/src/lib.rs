//! Verifies TLS certificates against a truststore.
