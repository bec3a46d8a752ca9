/* Progressive enhancements for all pages. Every page also works without JavaScript.
 *
 * [data-live="5"]    refreshed every 5 seconds while the page is visible. It needs an id and cannot be nested.
 *                    Refreshes send the x-live header, so that the server can omit the rest of the page.
 * form[data-quick]   a search form that updates its results as the user types
 * button[data-copy]  copies the adjacent code element to the clipboard
 * time[datetime]     a UTC time, shown in the browser's time zone
 * "/"                focuses the search box
 */
"use strict";

(() => {
  const root = document.documentElement;
  const DEFAULT_REFRESH_S = 5;
  let refreshTimer;
  let inFlight; // the AbortController of the request in flight

  /** Rewrite the page's time elements in the browser's time zone. */
  const localizeTimes = (page) => {
    for (const time of page.querySelectorAll("time[datetime]")) {
      const moment = new Date(time.dateTime);
      if (!isNaN(moment)) {
        time.title = time.dateTime;
        const pad = (number, size = 2) => String(number).padStart(size, "0");
        time.textContent =
          `${moment.getFullYear()}-${pad(moment.getMonth() + 1)}-${pad(moment.getDate())} ` +
          `${pad(moment.getHours())}:${pad(moment.getMinutes())}:${pad(moment.getSeconds())}.${pad(moment.getMilliseconds(), 3)}`;
      }
    }
  };

  /** Return whether the user is typing or selecting text in an element, which must then not be replaced. */
  const isInUse = (part) => {
    const focused = document.activeElement;
    const selection = getSelection();
    return (
      (part.contains(focused) && focused.matches("input, select, textarea")) ||
      (!selection.isCollapsed && part.contains(selection.anchorNode))
    );
  };

  /** Return a selector that finds a link, or a child of an element with an id, in the refreshed content. */
  const selectorFor = (element) => {
    const parentId = element.parentElement.id;
    if (element.hasAttribute("href")) return `a[href="${CSS.escape(element.getAttribute("href"))}"]`;
    return parentId && `#${CSS.escape(parentId)} > ${element.localName}`;
  };

  /** Replace the live elements with those of `page`, keeping the focus and any open details elements. */
  const replaceLiveParts = (page) => {
    for (const part of document.querySelectorAll("[data-live]")) {
      const fresh = page.getElementById(part.id);
      if (!fresh) {
        // The page changed to or from an error page. Reload it unless the user is typing.
        if (!document.activeElement.matches("input, select, textarea")) location.reload();
        return;
      }
      for (const opened of part.querySelectorAll("details[open][id]")) {
        fresh.querySelector(`#${CSS.escape(opened.id)}`)?.setAttribute("open", "");
      }
      if (isInUse(part) || part.isEqualNode(fresh)) continue;
      const focused = part.contains(document.activeElement) && selectorFor(document.activeElement);
      part.replaceWith(document.adoptNode(fresh));
      if (focused) fresh.querySelector(focused)?.focus({ preventScroll: true });
    }
  };

  /** Fetch a URL and update the live elements from it. */
  const load = async (url) => {
    inFlight?.abort();
    const request = (inFlight = new AbortController());
    try {
      const response = await fetch(url, { signal: request.signal, headers: { "x-live": "1" } });
      const text = await response.text();
      if (request.signal.aborted) return;
      if (new URL(response.url).pathname !== new URL(url, location.href).pathname) {
        location.reload(); // redirected to the login page
        return;
      }
      const page = new DOMParser().parseFromString(text, "text/html");
      localizeTimes(page);
      replaceLiveParts(page);
      root.classList.remove("stale");
    } catch {
      if (!request.signal.aborted) root.classList.add("stale"); // the console is unreachable
    } finally {
      if (inFlight === request) inFlight = undefined;
    }
  };

  const refresh = async () => {
    clearTimeout(refreshTimer);
    const parts = [...document.querySelectorAll("[data-live]")];
    if (!("refresh" in document.body.dataset) || !parts.length) return;
    const every = Math.min(...parts.map((part) => Number(part.dataset.live) || DEFAULT_REFRESH_S));
    refreshTimer = setTimeout(async () => {
      if (document.visibilityState === "visible" && !inFlight) await load(location.href);
      refresh();
    }, every * 1000);
  };

  document.addEventListener("visibilitychange", () => {
    if (document.visibilityState === "visible" && "refresh" in document.body.dataset) load(location.href);
  });

  let typing;
  document.addEventListener("input", (event) => {
    const form = event.target.form;
    if (!form?.matches("[data-quick]")) return;
    clearTimeout(typing);
    typing = setTimeout(() => {
      const query = String(new URLSearchParams([...new FormData(form)].filter(([, value]) => value)));
      history.replaceState(null, "", query ? `?${query}` : location.pathname);
      load(location.href);
    }, 150);
  });

  document.addEventListener("submit", (event) => {
    const form = event.target;
    if (form.method !== "post") return;
    if ("sent" in form.dataset) {
      event.preventDefault(); // prevent a double submission
      return;
    }
    form.dataset.sent = "";
    form.setAttribute("aria-busy", "true");
  });
  addEventListener("pageshow", () => {
    for (const form of document.querySelectorAll("form[data-sent]")) {
      delete form.dataset.sent;
      form.removeAttribute("aria-busy");
    }
  });

  document.addEventListener("click", async (event) => {
    const button = event.target.closest("button[data-copy]");
    if (!button) return;
    const code = button.parentElement.querySelector("code");
    try {
      await navigator.clipboard.writeText(code.textContent);
      button.textContent = "Copied";
    } catch {
      getSelection().selectAllChildren(code); // the clipboard API requires a secure context
      button.textContent = "Selected";
    }
    setTimeout(() => (button.textContent = "Copy"), 1500);
  });

  document.addEventListener("keydown", (event) => {
    if (event.key !== "/" || event.ctrlKey || event.metaKey || event.altKey) return;
    const search = document.querySelector("input[type=search]");
    if (!search || document.activeElement.matches("input, select, textarea")) return;
    event.preventDefault();
    search.select();
  });

  document.addEventListener("fresh", () => localizeTimes(document)); // another script added content

  document.querySelector("[autofocus]")?.focus(); // autofocus waits for the first paint, which loses early keystrokes
  root.classList.add("scripted");
  localizeTimes(document);
  refresh();
})();
