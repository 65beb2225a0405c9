/**
 * Compares a replica with recorded responses of geth 1.17.12, for cases that execution-apis lacks: unusual
 * envelopes, invalid parameters, failing calls and overrides. Error messages must match too.
 *
 * A line that starts with `<! ` holds our response where it differs on purpose, and the comment above it
 * gives the reason. `RECORD=http://host:port` records all responses again. That needs an archive geth on the
 * suite's chain, with the last forkchoice applied.
 */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { utf8 } from '#base/lib/bytes.ts'
import { createTestPort } from '#service/replica/own-port/testing/test-port.ts'
import { post } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { suiteRpcHandler } from './suite-handler.ts'

const file = join(import.meta.dirname, 'testdata', 'geth.io')
/** Marks a large response, which is stored as a digest of its JSON with sorted keys. */
const DIGEST = 'sha256 '
const TEXT_MAX = 2_000
const RECORD = process.env['RECORD']

test('unusual requests get the same responses as from geth', needs('execution-apis'), async (t) => {
  if (RECORD !== undefined) await record(RECORD)
  const { request } = createTestPort(t, suiteRpcHandler())
  const lines = readFileSync(file, 'utf8').split('\n')
  for (const [i, line] of lines.entries()) {
    if (!line.startsWith('>> ')) continue
    await t.test(`line ${i + 1}: ${line.slice(3, 200)}`, async () => {
      const { body } = await request({ body: utf8(line.slice(3)) })
      const geths = lines[i + 1]?.slice(3) as string
      const ours = lines[i + 2]?.startsWith('<! ') ? lines[i + 2]?.slice(3) : undefined
      if (ours !== undefined) assert.notDeepEqual(comparable(body, geths), parsed(geths), 'it differs')
      const expected = ours ?? geths
      assert.deepEqual(comparable(body, expected), parsed(expected))
    })
  }
})

function comparable(text: string, expected: string): unknown {
  return expected.startsWith(DIGEST) ? shortened(text) : parsed(text)
}

function parsed(text: string): unknown {
  return text === '' || text.startsWith(DIGEST) ? text : JSON.parse(text)
}

function shortened(text: string): string {
  if (text.length <= TEXT_MAX) return text
  const sorted = JSON.stringify(parsed(text), (_key, value: unknown) =>
    typeof value === 'object' && value !== null && !Array.isArray(value)
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
      : value,
  )
  return DIGEST + createHash('sha256').update(sorted).digest('hex')
}

async function record(url: string): Promise<void> {
  const out: string[] = []
  for (const line of readFileSync(file, 'utf8').trimEnd().split('\n')) {
    if (line.startsWith('<< ')) continue
    out.push(line)
    if (line.startsWith('>> '))
      out.push(`<< ${shortened((await (await post(url, line.slice(3))).text()).trim())}`)
  }
  writeFileSync(file, `${out.join('\n')}\n`)
}
