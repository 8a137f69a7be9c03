//! Changes in large buffers.
