"""A Django app. The linters run without its packages, so its modules switch off the checks that need them."""
