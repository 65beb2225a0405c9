/** Checks that the docs stay within their budgets, and that all figures of the benchmarks are from one commit. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { replaceGenerated } from '#tools/docs/pages.ts'

const BENCHMARKS = 'docs/reference/benchmarks.md'

interface Budget {
  readonly name: string
  readonly files: RegExp
  readonly pagesMax?: number
  readonly wordsMax?: number
}

const BUDGETS: readonly Budget[] = [
  { name: 'README.md', files: /^README\.md$/, wordsMax: 900 },
  { name: 'CONTRIBUTING.md', files: /^CONTRIBUTING\.md$/, wordsMax: 1_500 },
  { name: BENCHMARKS, files: /^docs\/reference\/benchmarks\.md$/, wordsMax: 2_000 },
  {
    name: 'the guides',
    files: /^docs\/(introduction|get-started|production|operations|develop|concepts)\//,
    pagesMax: 24,
    wordsMax: 24_000,
  },
  { name: 'the decision records', files: /^docs\/decisions\/\d/, pagesMax: 30 },
  { name: 'the hand-written pages of docs/', files: /^docs\//, wordsMax: 70_000 },
]

const COMMIT = /(?<=\b[Cc]ommits?\s+`?)[0-9a-f]{7,40}\b/g
/**
 * Without "commit" before it, only a mix of digits and letters tells a hash from a number or a word. The measured
 * reth's commit is written as `reth@HASH`, and does not count.
 */
const HASH = /(?<!reth@)\b(?=[a-f]*\d)(?=\d*[a-f])[0-9a-f]{7,40}\b/g

/** Checks the pages of this checkout, and returns a message for each violation. */
export function checkFigures(): readonly string[] {
  const root = join(import.meta.dirname, '..', '..')
  const files = globSync(['*.md', 'docs/**/*.md'], { cwd: root }).map((file) => file.replaceAll('\\', '/'))
  const pages = new Map(files.map((file) => [file, readFileSync(join(root, file), 'utf8')]))
  return [...commitViolations(pages.get(BENCHMARKS) ?? ''), ...exceededBudgets(pages)]
}

/** Reports a benchmarks page that names no commit, or more than one hash. */
export function commitViolations(page: string): string[] {
  const commits = page.match(COMMIT)
  if (commits === null) return [`${BENCHMARKS} must name the commit of its figures, as in "commit 0123abcd"`]
  const hashes = new Set([...commits, ...(page.match(HASH) ?? [])])
  return hashes.size > 1
    ? [`${BENCHMARKS} names ${[...hashes].join(', ')}: measure all of its figures at one commit`]
    : []
}

/**
 * Reports each budget that is exceeded. Words are counted in the Markdown source, as by `wc -w`, but without the
 * generated text.
 *
 * @param pages the text of each page, by its path from the root
 */
export function exceededBudgets(pages: ReadonlyMap<string, string>): string[] {
  return BUDGETS.flatMap(({ name, files, pagesMax = Infinity, wordsMax = Infinity }) => {
    const texts = [...pages]
      .filter(([file]) => files.test(file))
      .map(([file, page]) => replaceGenerated(file, page, ''))
    const words = texts.join('\n').match(/\S+/g)?.length ?? 0
    return [
      ...(texts.length > pagesMax ? [`${name}: ${texts.length} pages, but the budget is ${pagesMax}`] : []),
      ...(words > wordsMax ? [`${name}: ${words} words, but the budget is ${wordsMax}`] : []),
    ]
  })
}
