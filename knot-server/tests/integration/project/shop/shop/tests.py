"""The project's own tests."""

# mypy: disable-error-code="import-not-found,misc"

from django.test import TestCase

from .models import Order


class Orders(TestCase):
    def test_the_second_server_answers(self) -> None:
        self.assertEqual(self.client.get("/api/database").text, "test-db:5432")

    def test_an_order_is_listed(self) -> None:
        Order.objects.create(item="rope", packed_by="hand")
        self.assertEqual(self.client.get("/api/orders").text, "rope:hand")
