"use strict";

// Lets long names in tables wrap after their punctuation, so that the descriptions keep some room.
for (const code of document.querySelectorAll("td code")) {
  if (code.textContent.length > 20 && code.childElementCount === 0) {
    const parts = code.textContent.split(/(?<=[._/,])/);
    code.replaceChildren(...parts.flatMap((part) => [part, document.createElement("wbr")]).slice(0, -1));
  }
}
for (const cell of document.querySelectorAll("td")) {
  cell.classList.toggle("prose", !cell.nextElementSibling && cell.textContent.length > 60);
}

// Mermaid is large, so only pages with a diagram load it.
const diagrams = document.querySelectorAll("code.language-mermaid");
if (diagrams.length > 0) {
  const script = document.createElement("script");
  script.src = `${path_to_root}mermaid.min.js`;
  script.onload = async () => {
    mermaid.initialize({ startOnLoad: false, theme: "neutral" });
    for (const [index, code] of diagrams.entries()) {
      const figure = document.createElement("figure");
      figure.className = "diagram";
      figure.innerHTML = (await mermaid.render(`diagram-${index}`, code.textContent)).svg;
      code.closest("pre")?.replaceWith(figure);
    }
    // The drawings have moved what is below them.
    document.querySelector(":target")?.scrollIntoView();
  };
  document.head.append(script);
}
