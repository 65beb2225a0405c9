import assert from 'node:assert/strict'
import test from 'node:test'
import { expressionsOf, grafanaDashboard } from './grafana.ts'
import { declaredMetrics } from './metrics.ts'

/** A longer title is cut off in a panel that is a third of the screen wide. */
const TITLE_LENGTH_MAX = 48

const metrics = declaredMetrics()
const { panels } = grafanaDashboard(metrics)

test('every Grafana panel has a short title in words, unique within its row', () => {
  for (const row of [panels, ...panels.map(({ panels: inner = [] }) => inner)]) {
    const titles = row.map(({ title }) => title)
    for (const title of titles) {
      assert.match(title, /^[A-Z][^_]+$/, 'a title is capitalised and is not the name of a metric')
      assert.ok(title.length <= TITLE_LENGTH_MAX, `shorten the first clause of the help text: ${title}`)
    }
    assert.deepEqual(titles, [...new Set(titles)])
  }
})

test('the Grafana dashboard plots every declared metric', () => {
  const plotted = new Set(expressionsOf(panels).flatMap((expr) => expr.match(/\w+?(?=(_bucket)?\{)/g) ?? []))
  assert.deepEqual(
    metrics.filter(({ name }) => !plotted.has(name)),
    [],
  )
})
