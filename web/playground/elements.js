/** The elements of both pages. */

/** @param {string} id */
export function byId(id) {
  return /** @type {HTMLInputElement} */ (document.getElementById(id))
}

/** @param {string} id @param {string[]} titles @param {(string | number)[][]} rows of own texts, never of a user's */
export function fillTable(id, titles, rows) {
  const cells = rows.map((row) => `<tr><td>${row.map((cell) => cell.toLocaleString('en')).join('<td>')}`)
  byId(id).innerHTML = `<tr><th>${titles.join('<th>')}${cells.join('')}`
}
