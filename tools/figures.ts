/** Checks that the benchmarks say which commit each figure is from, and that the README stays short. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const BENCHMARKS = 'docs/reference/benchmarks.md'
const README_WORDS_MAX = 900

/** A ratio, a number with a unit, or a table cell that begins with a number. Versions such as 1.17.8 are none. */
const FIGURE = /(?<![\d.])\d+\.\d+(?!\.?\d)|\d ?(?:[µm]?s|[KMG]i?B|%|×)(?!\w)|\d,\d{3}|\| \**\d/
const COMMIT = /\bcommits?\s+[0-9a-f]{8}\b/i

/** Checks both files, and returns a message for each violation. */
export function checkFigures(): readonly string[] {
  const read = (path: string) => readFileSync(join(import.meta.dirname, '..', path), 'utf8')
  return [...figuresWithoutCommit(read(BENCHMARKS)), ...excessWords(read('README.md'))]
}

/** Reports each section with figures but no commit. An item of the summary at the top links to its section instead. */
export function figuresWithoutCommit(page: string): string[] {
  const [summary = '', ...sections] = page.replaceAll(/^```[^]*?^```/gm, '').split(/^##+ /m)
  const unlinked = summary.split(/^\* /m).filter((item) => FIGURE.test(item) && !item.includes('](#'))
  return [...unlinked, ...sections.filter((section) => FIGURE.test(section) && !COMMIT.test(section))].map(
    (text) =>
      `${BENCHMARKS}: "${text.split('\n')[0]}" has figures: name the commit that they were measured at`,
  )
}

/** Reports a README that is too long. Words are counted in the Markdown source, as by `wc -w`. */
export function excessWords(readme: string): string[] {
  const words = readme.match(/\S+/g)?.length ?? 0
  return words > README_WORDS_MAX
    ? [`README.md has ${words} words: move details to docs/ until it has at most ${README_WORDS_MAX}`]
    : []
}
