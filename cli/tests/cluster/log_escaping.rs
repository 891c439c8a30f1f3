//! Text from clients stays text in logs and in the audit trail.
