import assert from 'node:assert/strict'
import test from 'node:test'
import { commitViolations, exceededBudgets } from './figures.ts'

/** Kept apart from the rest of each path, so that the link check does not take the examples for references. */
const DOCS = 'docs'
const GUIDES = ['introduction', 'get-started', 'production', 'operations', 'develop', 'concepts']

const words = (count: number): string => 'word\n'.repeat(count)
const exceeded = (pages: Record<string, string>): string =>
  exceededBudgets(new Map(Object.entries(pages))).join('\n')
const pagesAt = (count: number, pathOf: (index: number) => string, text = ''): Record<string, string> =>
  Object.fromEntries(Array.from({ length: count }, (_, index) => [`${DOCS}/${pathOf(index)}.md`, text]))
const guides = (count: number, text = ''): Record<string, string> =>
  pagesAt(count, (index) => `${GUIDES[index % GUIDES.length]}/${index}`, text)

test('commitViolations accepts one commit, however often the page names it', () => {
  assert.deepEqual(commitViolations('At commit\n6255e976 it took 12 ms. Commit `6255e976` is 6255e976.'), [])
})

test('commitViolations requires a commit', () => {
  for (const page of ['It took 12 ms.', 'It took 12 ms at 6255e976.'])
    assert.match(commitViolations(page).join(), /must name the commit/, page)
})

test('commitViolations rejects any other hash', () => {
  for (const other of ['commit bb6ea05d', 'commit 01488447', 'up to 57fb730c', '`57fb730`', 'drover@57fb730'])
    assert.match(commitViolations(`At commit 6255e976, and ${other}.`).join(), /at one commit/, other)
})

test('commitViolations takes no number, word or hex value for a hash', () => {
  assert.deepEqual(commitViolations('Commit 6255e976 defaced 10000000 slots of 0x1234abcd in 1.17.8.'), [])
})

test("commitViolations ignores another project's commit", () => {
  assert.deepEqual(commitViolations('At commit 6255e976, beside `reth@7b3432d`.'), [])
})

test('exceededBudgets limits the words of single pages', () => {
  const budgets = { 'README.md': 900, 'CONTRIBUTING.md': 1_500, 'docs/reference/benchmarks.md': 2_000 }
  for (const [file, max] of Object.entries(budgets)) {
    assert.equal(exceeded({ [file]: words(max) }), '')
    assert.equal(exceeded({ [file]: words(max + 1) }), `${file}: ${max + 1} words, but the budget is ${max}`)
  }
})

test('exceededBudgets limits the pages and the words of the guides', () => {
  assert.equal(exceeded({ ...guides(24, words(1_000)), [`${DOCS}/reference/other.md`]: words(1) }), '')
  assert.match(exceeded(guides(25)), /^the guides: 25 pages/)
  assert.match(exceeded(guides(24, words(1_001))), /^the guides: 24024 words/)
})

test('exceededBudgets limits the decision records, apart from their index', () => {
  const records = (count: number) => pagesAt(count, (index) => `decisions/${1_000 + index}-title`)
  assert.equal(exceeded({ ...records(30), 'docs/decisions/README.md': '' }), '')
  assert.match(exceeded(records(31)), /^the decision records: 31 pages/)
})

test('exceededBudgets counts only the hand-written words of docs/', () => {
  const pages = (count: number) => ({
    [`${DOCS}/internals/long.md`]: words(69_990),
    'docs/reference/cli.md': words(100),
    'docs/reference/ports.md': `# Ports\n## Listeners\n${words(100)}## Others\n${words(count)}`,
    'CHANGELOG.md': words(100),
  })
  assert.equal(exceeded(pages(4)), '')
  assert.match(exceeded(pages(5)), /^the hand-written pages of docs\/: 70001 words/)
})
