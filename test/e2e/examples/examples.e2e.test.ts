/** Runs the examples of the help and the docs beside a real geth, and looks for the output that the pages quote. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { ERROR_SECTIONS } from '#base/lib/fault-codes.ts'
import { CONDITIONS } from '#base/telemetry/condition-table.ts'
import { type Quotation, QUOTATIONS } from './documented.ts'
import { OUTPUT_ELSEWHERE } from './elsewhere.ts'
import { missingForScenarios, runScenarios } from './scenario.ts'
import { SCENARIOS } from './scenarios.ts'

const CODES = [CONDITIONS, ...ERROR_SECTIONS.map(({ codes }) => codes)].flatMap(Object.keys)

test('the documented examples run', { skip: missingForScenarios(), concurrency: true }, async (t) => {
  const output = await runScenarios(t, SCENARIOS)

  // A label fills a cell of a table, or begins a line and ends at a colon.
  const labels = new Set(output.split(/\n *| {2,}|: /))
  const isPrinted = ({ text, isLabel }: Quotation): boolean =>
    isLabel ? labels.has(text) : output.includes(text)
  assert.deepEqual(
    QUOTATIONS.filter(
      (one) => !isPrinted(one) && !CODES.includes(one.text) && !(one.text in OUTPUT_ELSEWHERE),
    ),
    [],
    'the pages quote output that no example has printed',
  )
})
