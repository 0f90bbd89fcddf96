// Conveniences for forms: the command line follows what is typed, text can be copied, all rows of a list can be selected,
// and a new node's progress is shown. Every form works without this script.
"use strict";

(() => {
  document.addEventListener("click", async (event) => {
    const button = event.target.closest("[data-copy]");
    if (!button) return;
    const text = button.previousElementSibling;
    try {
      await navigator.clipboard.writeText(text.textContent);
      button.textContent = "Copied";
      setTimeout(() => (button.textContent = "Copy"), 2000);
    } catch {
      getSelection().selectAllChildren(text);
    }
  });

  // countSelected updates each list's count of selected rows, and its box that selects all of them.
  const countSelected = () => {
    for (const all of document.querySelectorAll("[data-all]")) {
      const boxes = all.form.querySelectorAll("tbody .pick input").length;
      const ticked = all.form.querySelectorAll("tbody .pick input:checked").length;
      all.checked = ticked === boxes;
      all.indeterminate = ticked > 0 && ticked < boxes;
      const count = all.form.querySelector("output");
      if (count.value !== `${ticked} selected:`) count.value = `${ticked} selected:`;
    }
  };
  document.addEventListener("change", ({ target }) => {
    if (target.matches("[data-all]")) for (const box of target.form.querySelectorAll("tbody .pick input")) box.checked = target.checked;
    countSelected();
  });
  addEventListener("htmx:afterSwap", countSelected);

  const form = document.querySelector("form[data-preview]");
  const command = document.querySelector("#command code");
  if (form && command) {
    // Each word gets an element, because browsers would otherwise break a line inside --flag.
    const word = (textContent) => Object.assign(document.createElement("span"), { textContent });
    const show = (text) => command.replaceChildren(...text.split(/(\S+)/).map((part, i) => (i % 2 ? word(part) : part)));
    show(command.textContent);
    let timer, latest = 0;
    const preview = async () => {
      const asked = ++latest, body = new URLSearchParams(new FormData(form));
      // The command only needs to know that there is a secret.
      for (const secret of form.querySelectorAll("[type=password]")) if (secret.value) body.set(secret.name, "secret");
      const answer = await fetch(form.dataset.preview, { method: "POST", body, redirect: "error" }).catch(() => null);
      const text = answer?.ok ? await answer.text() : "# The command cannot be shown now. Reload the page.";
      if (asked === latest) show(text);
    };
    form.addEventListener("input", () => {
      clearTimeout(timer);
      timer = setTimeout(preview, 200);
    });
    if (!form.querySelector(".buttons button")) form.addEventListener("submit", (event) => event.preventDefault());
  }

  const follow = document.querySelector("[data-follow]");
  if (follow) {
    const shown = document.getElementById("stages");
    const refresh = async () => {
      const answer = await fetch(follow.href, { headers: { "HX-Request": "true" } }).catch(() => null);
      const page = new DOMParser().parseFromString(answer?.ok ? await answer.text() : "", "text/html");
      const stages = page.getElementById("stages"), alarm = page.getElementById("alarm"), old = document.getElementById("alarm");
      // The rest of this page is not refreshed, and its alarm would contradict the progress.
      if (alarm && alarm.querySelector("h2")?.textContent !== old.querySelector("h2")?.textContent) old.replaceWith(alarm);
      if (!stages) shown.textContent = "The node that serves this page does not answer.";
      else if (stages.innerHTML !== shown.innerHTML) shown.replaceChildren(...stages.childNodes);
      setTimeout(refresh, 1000);
    };
    refresh();
  }
})();
