// Charts of a space's CPU and memory over the last day.

import uPlot from "./uplot.mjs";

const HEIGHT = 160;
const dialog = document.querySelector("#day");
const SERIES = [
  { label: "CPU", unit: "cores", read: (sample) => sample.millicpus / 1000 },
  { label: "Memory", unit: "MiB", read: (sample) => sample.memory / 2 ** 20 },
];

export function showDay(samples) {
  dialog.showModal();
  const place = dialog.querySelector(".charts");
  // A canvas knows no CSS variables, so the style sheet passes the colours as properties.
  const { color, stroke, fill, borderColor, font } = getComputedStyle(place);
  const axis = { stroke: color, font, grid: { stroke: borderColor, width: 1 }, ticks: { show: false } };
  const times = samples.map((sample) => Date.parse(sample.at) / 1000);
  const charts = SERIES.map(({ label, unit, read }) => {
    const options = {
      width: place.clientWidth,
      height: HEIGHT,
      cursor: { sync: { key: "usage" } },
      scales: { y: { range: (_, min, max) => [0, Math.max(1, max * 1.1)] } },
      axes: [axis, axis],
      series: [{}, { label: `${label} (${unit})`, stroke, fill }],
    };
    return new uPlot(options, [times, samples.map(read)], place);
  });
  dialog.addEventListener("close", () => charts.forEach((chart) => chart.destroy()), { once: true });
}
