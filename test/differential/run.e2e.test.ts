import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after, test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { DEVIATIONS, ON_OTHER_CHAINS } from './deviations.ts'
import { readEnvelopes } from './envelopes.ts'
import type { Facts } from './facts.ts'
import { Fields, jsonText, Raw } from './json-text.ts'
import { randomRequest, requestText } from './requests.ts'
import { runDifferential } from './run.ts'
import { shrinkRequest } from './shrink.ts'
import { OP_GETH_DEVIATIONS } from './op-geth-deviations.ts'

const facts: Facts = {
  blocks: [`0x${'b0'.repeat(32)}`, `0x${'b1'.repeat(32)}`],
  sides: [],
  transactions: [`0x${'70'.repeat(32)}`],
  addresses: [`0x${'a0'.repeat(20)}`],
  contracts: [`0x${'a1'.repeat(20)}`],
  topics: [`0x${'10'.repeat(32)}`],
  callData: ['0x70a08231'],
}
const REQUESTS = 400
const servers: Server[] = []
after(() => {
  for (const server of servers) server.close()
})

/** Starts a fake node. All nodes return the same responses, except those that `change` modifies. */
async function node(
  change: (request: string, response: object) => object = (_, response) => response,
): Promise<string> {
  const server = createServer((request, response) => {
    let body = ''
    request.setEncoding('utf8')
    request.on('data', (text: string) => (body += text))
    request.on('end', () =>
      response.end(JSON.stringify(change(body, { jsonrpc: '2.0', id: 1, result: { hash: '0x1' } }))),
    )
  })
  servers.push(server)
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

test('runDifferential reports no difference for nodes with equal responses', async () => {
  const urls = { geth: await node(), replica: await node(), gateway: await node() }
  const report = await runDifferential({ requests: REQUESTS, seed: 1, urls, facts }, (line) =>
    assert.fail(line),
  )
  assert.deepEqual([report.requested, report.different, report.allowed.size], [REQUESTS, 0, 0])
})

test('runDifferential finds a single difference, minimises it and prints a command that reproduces it', async () => {
  const balance = /"method":"eth_getBalance","params":\[/
  const wrong = (request: string, response: object): object =>
    balance.test(request) ? { ...response, result: '0x2' } : response
  const urls = { geth: await node(), replica: await node(wrong), gateway: await node(wrong) }
  const output: string[] = []
  const report = await runDifferential({ requests: REQUESTS, seed: 5, urls, facts }, (line) =>
    output.push(line),
  )
  assert.ok(report.different > 0)
  const shown = output.find((line) => line.includes('curl -s $u')) ?? ''
  assert.match(shown, /by the (replica|gateway): result: expected \{"hash":"0x1"\}, got "0x2"/)
  assert.match(shown, balance)
})

test('runDifferential reports a different error message', async () => {
  const rejected = (message: string) => () => ({ jsonrpc: '2.0', id: 1, error: { code: -32_000, message } })
  const urls = {
    geth: await node(rejected('a')),
    replica: await node(rejected('b')),
    gateway: await node(rejected('b')),
  }
  const report = await runDifferential({ requests: 10, seed: 1, urls, facts }, () => {})
  assert.equal(report.different + [...report.allowed.values()].reduce((sum, n) => sum + n, 0), 10)
  assert.ok(report.different > 5)
})

test('a failing request is reduced to the part that causes the difference', async () => {
  const request = {
    method: 'm',
    params: [
      1,
      new Fields([
        ['a', [1, 2, 'x']],
        ['b', { c: 1 }],
      ]),
      new Raw('1e1'),
    ],
  }
  const small = await shrinkRequest(request, async ({ params }) => jsonText(params).includes('"x"'))
  assert.equal(jsonText(small.params), '[{"a":["x"]}]')
})

test('the same seed gives the same requests, and every request is valid JSON', () => {
  const drawn = (): string[] =>
    Array.from({ length: 2_000 }, (_, i) => requestText(randomRequest({ prng: createPrng(`7/${i}`), facts })))
  const texts = drawn()
  assert.deepEqual(drawn(), texts)
  for (const text of texts) JSON.parse(text)
})

test('a call is traced with the tracers of single instructions only if it runs the contracts made for them', () => {
  const traces = Array.from({ length: 2_000 }, (_, i) =>
    requestText(randomRequest({ prng: createPrng(`8/${i}`), facts }, 'debug_traceCall')),
  ).filter((text) => /erc7562Tracer|keccak256PreimageTracer/.test(text))
  assert.ok(traces.length > 100)
  for (const text of traces) {
    const [call, , { stateOverrides }] = JSON.parse(text).params
    assert.match(Object.keys(stateOverrides).join(), /^0x(d1){20},0x(d2){20},0x(d3){20},0x(d7){20}$/)
    assert.ok(call.to === undefined || call.to in stateOverrides, text)
  }
})

test('docs/internals/conformance.md describes every named difference from op-geth', () => {
  const page = readFileSync(new URL('../../docs/internals/conformance.md', import.meta.url), 'utf8')
  for (const name of Object.keys(OP_GETH_DEVIATIONS)) assert.ok(page.includes(`| \`${name}\` |`), name)
})

test('docs/reference/differences-from-geth.md describes every intended difference', () => {
  const page = readFileSync(new URL('../../docs/reference/differences-from-geth.md', import.meta.url), 'utf8')
  const ofEnvelopes = readEnvelopes().flatMap(({ deviation }) => deviation ?? [])
  for (const name of [...Object.keys({ ...DEVIATIONS, ...ON_OTHER_CHAINS }), ...ofEnvelopes])
    assert.ok(page.includes(`| \`${name}\` |`), name)
})
