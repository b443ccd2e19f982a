// Completion and documentation in the editor, from the JSON schema of template files.

import { send } from "./api.js";
import { autocompletion, insertCompletionText, startCompletion } from "./codemirror-autocomplete.mjs";
import { syntaxTree } from "./codemirror-language.mjs";
import { hoverTooltip } from "./codemirror-view.mjs";
import { withCode } from "./messages.js";

const KEY = /^( *)([^\s#:]+):(?= |$)/;

// Without the schema, the editor still works.
const schema = await send("GET", "/api/v1/templates/schema.json").catch(() => ({}));

export const assistance = [autocompletion({ override: [complete], icons: false }), hoverTooltip(explain)];

// Returns the innermost field at a position that has a description.
export function fieldAt(state, position) {
  const line = state.doc.lineAt(position);
  const rest = /^[\w-]*:?/.exec(state.sliceDoc(position, line.to))[0];
  const end = Math.max(position + rest.length, line.from + (KEY.exec(line.text)?.[0].length ?? 0));
  const { parents, key } = placeOf(state, end);
  for (const path = key ? [...parents, key] : parents; path.length > 0; path.pop()) {
    const description = descriptionOf(schemasAt(path));
    if (description) return { name: path.join("/"), line: line.number, description };
  }
  return null;
}

// Returns the keys of the maps around a position, and the key whose value is there. This follows indentation and braces,
// because the syntax tree of a half-typed line says little.
function placeOf({ doc }, position) {
  const line = doc.lineAt(position);
  const before = doc.sliceString(line.from, position);
  const parents = [];
  for (let number = line.number - 1, indent = before.search(/\S|$/); number > 0 && indent > 0; number -= 1) {
    const [, spaces, name] = KEY.exec(doc.line(number).text) ?? [];
    if (!name || spaces.length >= indent) continue;
    parents.unshift(name);
    indent = spaces.length;
  }
  let [key, depth] = [null, 0];
  for (const [token, name] of before.matchAll(/"[^"]*"|'[^']*'|\[[^\]]*|\$\{\{.*?(?:\}\}|$)|([\w./-]+):(?= |$)|[{},]/g)) {
    if (name) key ??= name;
    else if (token === "{") {
      parents.push(key);
      [key, depth] = [null, depth + 1];
    } else if (token === "}" && depth > 0) [key, depth] = [parents.pop(), depth - 1];
    else if (token === "," && depth > 0) key = null;
  }
  return { parents, key };
}

// Returns all forms that the value at a path can have.
function schemasAt(path) {
  const step = (forms, key) => forms.flatMap((form) => formsOf(form.properties?.[key] ?? form.additionalProperties));
  return path.reduce(step, [schema]);
}

function formsOf(part) {
  if (!part) return [];
  const type = part.$ref && schema.$defs[part.$ref.split("/").pop()];
  return [part, ...[type, ...(part.oneOf ?? [])].flatMap(formsOf)];
}

// Returns the description of a field. That of its type, such as "A string", would not help.
function descriptionOf([field]) {
  return field?.description;
}

function complete(context) {
  const { state, pos, explicit } = context;
  const word = context.matchBefore(/[\w-]*/);
  if ((!word.text && !explicit) || syntaxTree(state).resolveInner(pos, -1).name === "Comment") return null;
  const { parents, key } = placeOf(state, word.from);
  const options = key ? valuesAt([...parents, key]) : keysAt(state, parents);
  return { from: word.from, options, validFor: /^[\w-]*$/ };
}

function valuesAt(path) {
  const values = schemasAt(path).slice(0, 1).flatMap(({ type, pattern, examples, enum: all }) => {
    if ([type].flat().includes("boolean")) return ["true", "false"];
    return all ?? examples ?? /^\^\(([\w|]+)\)\$$/.exec(pattern)?.[1].split("|") ?? [];
  });
  return values.map((label) => ({ label }));
}

function keysAt(state, parents) {
  const names = schemasAt(parents).flatMap((form) => Object.keys(form.properties ?? {}));
  const text = `\n${state.doc}`;
  return names.filter((name) => parents.length > 0 || !text.includes(`\n${name}:`)).map((label) => {
    const forms = schemasAt([...parents, label]);
    const opensBlock = parents.length === 0 && forms.some(({ type }) => type === "object");
    const apply = (view, _, from, to) => {
      const suffix = view.state.sliceDoc(to, to + 1) === ":" ? "" : opensBlock ? ":\n  " : ": ";
      view.dispatch(insertCompletionText(view.state, label + suffix, from, to));
      if (suffix) startCompletion(view);
    };
    return { label, apply, info: () => documentation(descriptionOf(forms) ?? "") };
  });
}

function explain({ state }, position) {
  const word = state.wordAt(position);
  const field = word && state.sliceDoc(word.to, word.to + 1) === ":" && fieldAt(state, position);
  return field ? { pos: word.from, end: word.to, create: () => ({ dom: documentation(field.description) }) } : null;
}

function documentation(text) {
  const element = Object.assign(document.createElement("div"), { className: "documentation" });
  element.append(...withCode(text));
  return element;
}
