// Keeps the middle of a page fresh. Without it, a page shows what was so when it was opened.
const part = document.querySelector("[data-live]");
if (part) {
  const place = new URL(location.href);
  place.searchParams.set("live", "1");
  new EventSource(place).onmessage = (event) => {
    const focused = document.activeElement?.id;
    part.innerHTML = JSON.parse(event.data);
    if (focused) document.getElementById(focused)?.focus();
  };
}
