// Refreshes the body of a live page. Without this script, a page shows the state at the time it was loaded.

/**
 * Changes only what differs, so that the focus, a selection and a click in progress survive. An element with
 * `data-keep` keeps its content: a form that is being filled in, or a chart.
 * @param {ParentNode} shown
 * @param {ParentNode} next
 */
function patch(shown, next) {
  const [olds, news] = [Array.from(shown.childNodes), Array.from(next.childNodes)];
  news.forEach((node, index) => {
    const old = olds[index];
    if (!old) {
      shown.append(node);
    } else if (old instanceof Element && node instanceof Element && old.tagName === node.tagName && old.id === node.id) {
      copyAttributes(old, node);
      if (!node.hasAttribute("data-keep")) patch(old, node);
    } else if (!old.isEqualNode(node)) {
      old.replaceWith(node);
    }
  });
  olds.slice(news.length).forEach((old) => old.remove());
}

/**
 * @param {Element} to
 * @param {Element} from
 */
function copyAttributes(to, from) {
  for (const name of new Set([...to.getAttributeNames(), ...from.getAttributeNames()])) {
    // Whether details are open is the user's choice.
    if (name === "open") continue;
    const value = from.getAttribute(name);
    if (value === null) to.removeAttribute(name);
    else if (value !== to.getAttribute(name)) to.setAttribute(name, value);
  }
}

const [part, stale] = [document.querySelector("[data-live]"), document.getElementById("stale")];
if (part && stale) {
  const place = new URL(location.href);
  place.searchParams.set("live", "1");
  const events = new EventSource(place);
  let timer = 0;
  /** @param {boolean} isStale */
  const mark = (isStale) => {
    stale.hidden = !isStale;
    document.querySelector(".live")?.toggleAttribute("hidden", isStale);
  };
  const heard = () => {
    mark(false);
    clearTimeout(timer);
    timer = window.setTimeout(() => mark(true), 6000);
  };
  heard();
  events.addEventListener("unchanged", heard);
  events.onmessage = (event) => {
    heard();
    const [next, focused] = [document.createElement("template"), document.activeElement?.id];
    next.innerHTML = JSON.parse(event.data);
    patch(part, next.content);
    // One address may lead to another cluster after a failover.
    const cluster = part.querySelector("[data-cluster]")?.getAttribute("data-cluster");
    const named = document.querySelector(".here strong");
    if (cluster && named && named.textContent !== cluster) named.textContent = cluster;
    if (focused) document.getElementById(focused)?.focus({ preventScroll: true });
    document.dispatchEvent(new Event("refreshed"));
  };
}
