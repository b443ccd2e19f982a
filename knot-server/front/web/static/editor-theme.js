// The look of the editor. Colours and sizes are the tokens of style.css, which reach into the shadow root.

import { HighlightStyle, syntaxHighlighting } from "./codemirror-language.mjs";
import { Prec } from "./codemirror-state.mjs";
import { Decoration, EditorView, MatchDecorator, ViewPlugin } from "./codemirror-view.mjs";
import { tags } from "./lezer-highlight.mjs";

const tint = (colour, percent) => `color-mix(in srgb, var(${colour}) ${percent}%, transparent)`;
const border = (colour, radius) => ({ border: `1px solid var(${colour})`, borderRadius: `var(${radius})` });
const prose = { font: "var(--size-s)/1.45 var(--sans)", whiteSpace: "normal" };

const layout = EditorView.theme({
  "&": { ...border("--line", "--round-l"), background: "var(--sunken)" },
  "&.cm-focused": { outline: "2px solid var(--accent)", outlineOffset: "-1px" },
  ".cm-scroller": { font: "var(--size-s)/1.6 var(--mono)", fontVariantLigatures: "none" },
  ".cm-content": { minHeight: "calc(34rem - 2px)", padding: "var(--s3) 0", caretColor: "var(--text)" },
  ".cm-line": { padding: "0 var(--s4) 0 var(--s2)" },
  ".cm-gutters": { border: 0, background: "none", color: "var(--muted)" },
  ".cm-lineNumbers .cm-gutterElement": { minWidth: "3.25rem", padding: "0 var(--s2)" },
  ".cm-activeLine": { background: "none" },
  "&.cm-focused .cm-activeLine:not(.wrong)": { background: "var(--hover)" },
  ".value": { color: "var(--code-value)" },
  code: { font: ".92em var(--mono)" },

  ".cm-line.wrong": { background: tint("--bad", 11) },
  u: { textDecoration: "underline wavy var(--bad) 1px", textUnderlineOffset: ".25em" },
  ".hint": { ...prose, display: "flex", flexWrap: "wrap", alignItems: "center", gap: "var(--s2)", padding: ".375rem var(--s2)", background: tint("--bad", 5) },
  ".hint span": { flex: "1 1 10rem" },
  ".hint .icon": { width: "1rem", height: "1rem", fill: "none", stroke: "var(--bad)", strokeWidth: 1.75, strokeLinecap: "round" },
  ".hint button": { ...prose, ...border("--line-control", "--round"), padding: "var(--s1) .625rem", background: "var(--panel)", color: "inherit", fontWeight: 500, cursor: "pointer" },

  ".cm-tooltip": { ...border("--line", "--round-l"), background: "var(--panel)", boxShadow: "var(--shadow)" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": { maxHeight: "15rem", padding: "var(--s1)", font: "var(--size-s) var(--mono)" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li": { padding: ".375rem var(--s2)", borderRadius: "var(--round)" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li[aria-selected]": { background: "var(--accent-soft)", color: "inherit" },
  ".cm-tooltip.cm-completionInfo": { marginInline: "var(--s1)", padding: 0 },
  ".cm-completionMatchedText": { color: "var(--accent)", fontWeight: 700, textDecoration: "none" },
  ".documentation": { ...prose, maxWidth: "22rem", padding: "var(--s2) var(--s3)" },

  // Below 16 px, phones zoom in.
  "@media (pointer: coarse)": { ".cm-scroller": { fontSize: "1rem" } },
});

const colours = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--code-key)" },
  { tag: tags.string, color: "var(--code-text)" },
  { tag: tags.comment, color: "var(--muted)" },
]);

// Expressions, amounts and booleans, which are plain text for the grammar of YAML.
const values = new MatchDecorator({
  regexp: /\$\{\{.*?\}\}|(?<=^[^#]*: )(?:true|false|[\d.]+[a-z]?)(?= *(?:$|[,}#]))/g,
  decoration: Decoration.mark({ class: "value" }),
});

class ValueMarks {
  constructor(view) {
    this.marks = values.createDeco(view);
  }

  update(update) {
    this.marks = values.updateDeco(update, this.marks);
  }
}

export const theme = [layout, syntaxHighlighting(colours), Prec.highest(ViewPlugin.fromClass(ValueMarks, { decorations: ({ marks }) => marks }))];
