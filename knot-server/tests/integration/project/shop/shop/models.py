"""The rows of the shop."""

# mypy: disable-error-code="import-not-found,misc"

from django.db import models


class Order(models.Model):
    item = models.TextField()
    # The build of the worker that has packed it.
    packed_by = models.TextField(default="")
