//! An Evener event store in MongoDB.
