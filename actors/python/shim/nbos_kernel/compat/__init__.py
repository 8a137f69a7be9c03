"""The private names of other libraries that this package relies on: a file for each library."""
