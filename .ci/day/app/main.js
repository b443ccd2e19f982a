const title = "Mosaic";
const tiles = import.meta.glob("./tiles/*.js", {
  eager: true,
});

for (const { hue } of Object.values(tiles)) {
  const tile = document.createElement("div");
  tile.style.background = `hsl(${hue} 60% 55%)`;
  document.querySelector("main").append(tile);
}
document.querySelector("h1").append(title);
