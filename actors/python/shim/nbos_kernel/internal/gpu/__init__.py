"""The session's tensors on GPUs: found, copied to the host, and guarded while there is no lease."""
