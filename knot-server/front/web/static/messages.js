// Shows the API's messages in the words of the pages: as sentences, with quoted names as code.

// Matches the beginning of "invalid name `x`: expected …".
const INVALID = /^invalid [^:`]*(`.*?`)?: /;
// The words with which messages begin. Any other first word may be a name, which keeps its case.
const OPENING = /^(an?|another|cannot|choose|enter|expected|in|invalid|missing|no|nothing|only|several|the|there|this|too|use|wrong|your?) /;

/**
 * Returns the nodes for a text in which backticks enclose code.
 * @param {string} text
 */
export function withCode(text) {
  return text.split("`").map((part, at) => (at % 2 ? Object.assign(document.createElement("code"), { textContent: part }) : part));
}

/**
 * Shows a message in an element.
 * @param {Element} element
 * @param {string} message
 * @param {boolean} [isAtField] Whether the element is next to the invalid value. Then only the rule is shown.
 */
export function showMessage(element, message, isAtField = false) {
  const rule = isAtField && INVALID.test(message) && message.replace(INVALID, "").replace(/^expected /, "use ");
  const text = (rule || message).replace(OPENING, (word) => word[0].toUpperCase() + word.slice(1));
  element.replaceChildren(...withCode(/[.?!]$/.test(text) ? text : `${text}.`));
}
