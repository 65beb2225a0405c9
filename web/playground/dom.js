/** DOM helpers shared by the gossip playground and the topology comparison. */

/** Returns the element with this id, typed as an input because most of them are controls. @param {string} id */
export function byId(id) {
  return /** @type {HTMLInputElement} */ (document.getElementById(id))
}

/**
 * Replaces the contents of a table. Cells are not escaped, so they must never contain user input.
 * @param {string} id
 * @param {string[]} headers
 * @param {(string | number)[][]} rows
 */
export function renderTable(id, headers, rows) {
  const body = rows.map((row) => `<tr><td>${row.map((cell) => cell.toLocaleString('en')).join('<td>')}`)
  byId(id).innerHTML = `<tr><th>${headers.join('<th>')}${body.join('')}`
}
