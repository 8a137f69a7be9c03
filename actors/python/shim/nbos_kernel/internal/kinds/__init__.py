"""The host's copies of what torch has on GPUs, which captures read."""
