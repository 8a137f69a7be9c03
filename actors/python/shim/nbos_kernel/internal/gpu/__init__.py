"""The session's tensors on GPUs: found, brought there, and guarded while there is no lease."""
