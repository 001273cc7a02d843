// Draws each element that has `data-chart` with uPlot, and again when the page is refreshed or resized.
/* global uPlot */

/**
 * @typedef {object} Chart
 * @property {number[]} times In seconds since the epoch.
 * @property {{name: string, values: (number | null)[]}[]} lines
 * @property {[number, number]} range The times at both ends.
 * @property {[number, string][]} marks The time and the letter of each failover and drill.
 */

/** @type {WeakMap<Element, {state: {chart: Chart}, names: string, plot: uPlot}>} */
const drawn = new WeakMap();
const dashes = [[], [8, 4], [2, 3], [10, 3, 2, 3]];

/**
 * The canvas cannot resolve the style sheet's colours by itself.
 * @param {string} name
 */
function colour(name) {
  const probe = document.body.appendChild(document.createElement("i"));
  probe.style.color = `var(--${name})`;
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}

/** @param {number} time */
function clock(time) {
  return new Date(time * 1000).toISOString().slice(11, time % 60 ? 19 : 16);
}

/**
 * @param {uPlot} plot
 * @param {Chart["marks"]} marks
 */
function drawMarks(plot, marks) {
  const { ctx, bbox } = plot;
  let free = -Infinity;
  ctx.save();
  ctx.strokeStyle = ctx.fillStyle = colour("ink");
  ctx.font = `${12 * devicePixelRatio}px system-ui`;
  [ctx.lineWidth, ctx.textAlign, ctx.textBaseline] = [devicePixelRatio, "center", "bottom"];
  for (const [time, label] of marks) {
    const x = plot.valToPos(time, "x", true);
    if (x < bbox.left || bbox.left + bbox.width < x) continue;
    ctx.setLineDash(label === "D" ? [2, 4] : []);
    ctx.stroke(new Path2D(`M${x} ${bbox.top}v${bbox.height}`));
    if (free < x) {
      ctx.fillText(label, x, bbox.top);
      free = x + 12 * devicePixelRatio;
    }
  }
  ctx.restore();
}

/** @param {Element} element */
function draw(element) {
  /** @type {Chart} */
  const chart = JSON.parse(element.getAttribute("data-chart") ?? "");
  /** @type {uPlot.AlignedData} */
  const data = [chart.times, ...chart.lines.map((line) => line.values)];
  const size = { width: element.clientWidth, height: 190 };
  const [names, known] = [JSON.stringify(chart.lines.map((line) => line.name)), drawn.get(element)];
  if (known?.names === names) {
    known.state.chart = chart;
    known.plot.setSize(size);
    known.plot.setData(data);
    return;
  }
  known?.plot.destroy();
  const state = { chart };
  const axis = { stroke: () => colour("quiet"), grid: { stroke: () => colour("line"), width: 1 }, ticks: { show: false } };
  const series = chart.lines.map((line, index) => ({
    label: line.name,
    stroke: () => colour(["accent", "warn", "good", "bad"][index % 4]),
    dash: dashes[index % 4],
    width: 2,
  }));
  /** @type {uPlot.Options} */
  const options = {
    ...size,
    padding: [18, 28, 0, 0],
    tzDate: (time) => uPlot.tzDate(new Date(time * 1000), "Etc/UTC"),
    cursor: { drag: { x: false } },
    scales: { x: { range: () => state.chart.range }, y: { range: (_, __, max) => [0, Math.max(max ?? 0, 1) * 1.1] } },
    axes: [{ ...axis, size: 30, space: 80, values: (_, times) => times.map(clock) }, axis],
    series: [{ label: "UTC", value: (_, time) => (time ? clock(time) : "--") }, ...series],
    hooks: { draw: [(plot) => drawMarks(plot, state.chart.marks)] },
  };
  drawn.set(element, { state, names, plot: new uPlot(options, data, /** @type {HTMLElement} */ (element)) });
}

const drawAll = () => document.querySelectorAll("[data-chart]").forEach(draw);
document.addEventListener("refreshed", drawAll);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", drawAll);
window.addEventListener("resize", drawAll);
drawAll();
