import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { waitFor } from '#test/support/wait.ts'
import { superviseChild } from '#service/runtime/lifecycle/supervisor.ts'
import { YOUNG_GENERATION_FLAG, YOUNG_GENERATION_MB } from './young-generation.ts'

const OLD_MB = 256
const printLimit = (name: string): string =>
  `console.log('${name}', process.getBuiltinModule('v8').getHeapStatistics().heap_size_limit / 2 ** 20 - ${OLD_MB})`
const PROGRAM = `
  require(${JSON.stringify(`${import.meta.dirname}/young-generation.ts`)}).resetYoungGenerationFlag()
  const { openThread } = require(${JSON.stringify(`${import.meta.dirname}/worker.ts`)})
  const open = (code, resourceLimits) => {
    const entry = new URL('data:text/javascript,setInterval(() => {}, 1e6);' + code)
    openThread({ name: 'test', entry, data: {}, resourceLimits })
  }
  ${printLimit('main')}
  open("${printLimit('default')}")
  open("${printLimit('own')}", { maxYoungGenerationSizeMb: 6 })
  process.on('disconnect', () => process.kill(process.pid))
`

test('every thread of a supervised process has a limited young generation, and may choose a smaller one', async (t) => {
  const lines: string[] = []
  const argv = [`--max-old-space-size=${OLD_MB}`, '--eval', PROGRAM]
  const child = superviseChild('test', argv, { log: silent, onLine: (line) => lines.push(line) })
  t.after(() => child.stop())
  const limits = () => lines.filter((line) => /^\w+ \d+$/.test(line)).toSorted()
  await waitFor('three limits', 60_000, () => limits().length >= 3 || assert.fail(lines.join('\n')))
  assert.deepEqual(limits(), [`default ${YOUNG_GENERATION_MB}`, `main ${YOUNG_GENERATION_MB}`, 'own 6'])
})

test('the container image passes the same flag, because no other is reset', () => {
  const text = readFileSync(new URL('../../../../Containerfile', import.meta.url), 'utf8')
  assert.match(text, new RegExp(`^ENTRYPOINT .*"${YOUNG_GENERATION_FLAG}"`, 'm'))
})
