// Refreshes the body of a live page. Without this script, a page shows the state at the time it was loaded.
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
