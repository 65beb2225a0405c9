import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { pinCall } from '#ethereum/rpc/compare/calls.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { readCapturedRequests } from './captured-requests.ts'

const MIB = 2 ** 20

/** Reads a file with this text, and returns the method of each request and the numbers of the invalid lines. */
async function read(t: TestContext, text: string) {
  const directory = mkdtempSync(join(tmpdir(), 'drover-capture-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'requests.jsonl')
  writeFileSync(path, text)

  const methods: unknown[] = []
  const invalid: number[] = []
  for await (const { calls } of readCapturedRequests(path, (line) => invalid.push(line)))
    methods.push(calls[0]?.method)
  return { methods, invalid }
}

function lineOf(method: string, params = '[]'): string {
  return `{"method":"${method}","params":${params}}`
}

test('readCapturedRequests ends a line only at a line feed or at the end of the file', async (t) => {
  // The long name spans several reads, some of which end inside a character.
  const names = ['a\u2028b', '€'.repeat(100_000), 'last']
  const text = `\r\n${names.map((name) => lineOf(name)).join('\r\n')}`

  assert.deepEqual(await read(t, text), { methods: names, invalid: [] })
})

test('readCapturedRequests skips a line that is too long or too deeply nested, and reads on', async (t) => {
  const nested = lineOf('nested', '['.repeat(100_000) + ']'.repeat(100_000))
  const lines = [
    lineOf('large', `["${'0'.repeat(10 * MIB)}"]`),
    lineOf('too large', `["${'0'.repeat(17 * MIB)}"]`),
    nested,
    JSON.stringify(nested),
    lineOf('last'),
  ]

  assert.deepEqual(await read(t, lines.join('\n')), { methods: ['large', 'last'], invalid: [2, 3, 4] })
})

test('pinCall leaves a captured block as it is if that cannot be converted to a string', () => {
  const block = { toString: 0 }
  const selectors = [[block], { blockNumber: block, fromBlock: block, toBlock: block }]

  for (const method of [...Object.keys(METHODS), ...PASS_THROUGH.keys()]) {
    for (const selector of selectors) {
      const call = { method, params: Array.from({ length: 5 }, () => selector) }
      assert.partialDeepStrictEqual(pinCall(call, { latest: '0x9' }), call, method)
    }
  }
})

test('readCapturedRequests reads a request after a byte order mark, and no part of an indented array', async (t) => {
  const text = `\ufeff${lineOf('first')}\n\ufeff${JSON.stringify(lineOf('second'))}\n`
  assert.deepEqual(await read(t, text), { methods: ['first', 'second'], invalid: [] })

  const indented = JSON.stringify([{ method: 'a' }], null, 2)
  assert.deepEqual(await read(t, indented), { methods: [], invalid: [1, 2, 3, 4, 5] })
})
