//! Serves applications that are written for Axon Framework from an Evener cluster.
