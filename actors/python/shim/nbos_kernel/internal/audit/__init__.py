"""The check of copies: another process loads them and compares them with their originals, before anybody depends on them."""
