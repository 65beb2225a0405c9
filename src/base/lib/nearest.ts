/** Suggestions for mistyped environment variables, config keys, settings and methods. Commander has its own for flags and commands. */

/**
 * Returns the known name with the smallest edit distance from `word`, or undefined if none is close.
 *
 * @param editsMax by default two, or one for every three characters of a longer word
 */
export function nearest(
  word: string,
  known: readonly string[],
  editsMax = Math.max(2, Math.floor(word.length / 3)),
): string | undefined {
  let best: string | undefined
  let bestDistance = editsMax + 1

  for (const candidate of known) {
    const distance = editDistance(word, candidate)
    if (distance < bestDistance) {
      best = candidate
      bestDistance = distance
    }
  }
  return best
}

/**
 * Counts the insertions, deletions, substitutions and swaps of adjacent characters that turn `a` into `b` (the optimal
 * string alignment distance).
 */
function editDistance(a: string, b: string): number {
  // `rows[i][j]` is the distance between the first `i` characters of `a` and the first `j` characters of `b`.
  const rows: number[][] = [Array.from({ length: b.length + 1 }, (_, j) => j)]
  const at = (i: number, j: number): number => (rows[i] as number[])[j] as number

  for (let i = 1; i <= a.length; i++) {
    const row = [i]
    rows.push(row)

    for (let j = 1; j <= b.length; j++) {
      const substitutionCost = a[i - 1] === b[j - 1] ? 0 : 1
      const distance = Math.min(at(i - 1, j) + 1, at(i, j - 1) + 1, at(i - 1, j - 1) + substitutionCost)
      const isSwap = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1]
      row.push(isSwap ? Math.min(distance, at(i - 2, j - 2) + 1) : distance)
    }
  }

  return at(a.length, b.length)
}
