//! A redrive returns exactly the failed jobs, and harms no other record.
