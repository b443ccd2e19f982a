export const edition: string = "committed";

const orders = await fetch("/api/orders");
document.querySelector("pre")!.textContent = await orders.text();
