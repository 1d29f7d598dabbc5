//! Keeps the archive and the backups of Evener in S3-compatible object storage.
