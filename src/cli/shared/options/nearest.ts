/**
 * The known name closest to a mistyped one (optimal string alignment distance); undefined if none is close.
 */
export function nearest(word: string, known: readonly string[]): string | undefined {
  let best: string | undefined
  let bestDistance = Math.max(2, Math.floor(word.length / 3)) + 1
  for (const candidate of known) {
    const d = distance(word, candidate)
    if (d < bestDistance) {
      best = candidate
      bestDistance = d
    }
  }
  return best
}

/** The command that was most probably meant, whatever options follow its name. @param names of one or more words */
export function nearestCommand(words: readonly string[], names: readonly string[]): string | undefined {
  const flag = words.findIndex((word) => word.startsWith('-'))
  const typed = flag < 0 ? words : words.slice(0, flag)
  const longest = Math.max(...names.map((name) => name.split(' ').length))
  for (let count = Math.min(typed.length, longest); count > 0; count--) {
    const sameLength = names.filter((name) => name.split(' ').length === count)
    const found = nearest(typed.slice(0, count).join(' '), sameLength)
    if (found !== undefined) return found
  }
  return nearest(typed.join(' '), names)
}

function distance(a: string, b: string): number {
  const rows: number[][] = [Array.from({ length: b.length + 1 }, (_, j) => j)]
  for (let i = 1; i <= a.length; i++) {
    const row = [i]
    for (let j = 1; j <= b.length; j++) {
      const cost = a[i - 1] === b[j - 1] ? 0 : 1
      const above = rows[i - 1] as number[]
      let d = Math.min((above[j] as number) + 1, (row[j - 1] as number) + 1, (above[j - 1] as number) + cost)
      if (i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1]) {
        d = Math.min(d, ((rows[i - 2] as number[])[j - 2] as number) + 1)
      }
      row.push(d)
    }
    rows.push(row)
  }
  return (rows[a.length] as number[])[b.length] as number
}
