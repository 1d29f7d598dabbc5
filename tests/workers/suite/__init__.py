"""The parts of the scenarios: clusters, workers, what they record, and the oracles that judge it."""
