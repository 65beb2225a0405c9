import assert from 'node:assert/strict'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after, test } from 'node:test'
import type { Hex } from '#base/lib/bytes.ts'
import { fields } from '#test/differential/json-text.ts'
import { judge, type JudgeContext, type Verdict } from './judge.ts'
import { BlockSelector, type Query } from './query.ts'

/** The hashes of a chain of 20 blocks. Each hash encodes its block number. */
const hashOf = (number: number): Hex => `0x${number.toString(16).padStart(64, '0')}`
const HEAD = { number: 20, hash: hashOf(20) }
const FINAL = 12
const servers: Server[] = []
after(() => {
  for (const server of servers) {
    server.close()
    server.closeAllConnections()
  }
})

interface Call {
  readonly method: string
  readonly params: readonly unknown[]
}

/** Starts a fake node that responds to each call with `resultOf`, which may return an error. */
async function node(
  resultOf: (call: Call) => unknown,
  headers: Record<string, string> = {},
): Promise<string> {
  const server = createServer((request, response) => {
    let body = ''
    request.setEncoding('utf8')
    request.on('data', (text: string) => (body += text))
    request.on('end', () => {
      const requested = JSON.parse(body) as Call | Call[]
      const one = (call: Call): object => {
        const result = resultOf(call)
        const reply =
          result instanceof Error ? { error: { code: -32000, message: result.message } } : { result }
        return { jsonrpc: '2.0', id: 1, ...reply }
      }
      response.writeHead(200, headers)
      response.end(JSON.stringify(Array.isArray(requested) ? requested.map(one) : one(requested)))
    })
  })
  servers.push(server)
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

const headers = { 'x-block-number': '20', 'x-block-hash': HEAD.hash }
const block = (number: number): object => ({ number: `0x${number.toString(16)}`, hash: hashOf(number) })

async function sides(cluster: (call: Call) => unknown, twin: (call: Call) => unknown): Promise<JudgeContext> {
  return {
    cluster: await node(cluster, headers),
    twin: await node(twin),
    ancestor: (head, number) => (head === HEAD.hash && number <= HEAD.number ? hashOf(number) : undefined),
    finalityAt: () => ({ number: FINAL, hash: hashOf(FINAL) }),
    tip: () => HEAD,
  }
}

const balance = (selector: BlockSelector): Query => ({
  method: 'eth_getBalance',
  params: ['0x01', selector],
  about: 'block',
})
const whatOf = (verdict: Verdict): string => (verdict.kind === 'different' ? verdict.what : verdict.kind)

test('the archive is queried at the block that the cluster resolved from latest, a number or a tag', async () => {
  const requested: unknown[] = []
  const both = await sides(
    ({ method }) => (method === 'eth_getBalance' ? '0x5' : block(FINAL)),
    ({ params }) => {
      requested.push(params[1])
      return '0x5'
    },
  )
  for (const selector of [
    new BlockSelector('latest', undefined),
    new BlockSelector(7, fields({ blockNumber: '0x7' })),
    new BlockSelector('finalized', 'finalized'),
  ])
    assert.equal((await judge(balance(selector), both)).verdict.kind, 'equal')
  assert.deepEqual(
    requested,
    [20, 7, FINAL].map((number) => ({ blockHash: hashOf(number) })),
  )
})

test('a different value is reported as a difference', async () => {
  const both = await sides(
    () => '0x5',
    () => '0x6',
  )
  const { verdict } = await judge(balance(new BlockSelector('latest', 'latest')), both)
  assert.equal(whatOf(verdict), 'result: expected "0x6", got "0x5"')
})

test('a finalized block far from the announced one is a difference', async () => {
  for (const wrong of [FINAL + 9, FINAL - 9]) {
    const both = await sides(
      ({ method }) => (method === 'eth_getBalance' ? '0x5' : block(wrong)),
      () => '0x5',
    )
    const { verdict } = await judge(balance(new BlockSelector('finalized', 'finalized')), both)
    assert.equal(whatOf(verdict), `finalized is ${wrong} at 20`)
  }
})

test('a cluster that is catching up may report a later finalized block if the node has announced it', async () => {
  const finalized = HEAD.number
  const lag = 15
  const markAt: JudgeContext['finalityAt'] = ({ number }) => ({
    number: number - lag,
    hash: hashOf(number - lag),
  })
  const both = await sides(
    ({ method }) => (method === 'eth_getBalance' ? '0x5' : block(finalized)),
    () => '0x5',
  )
  const kindAt = async (number: number): Promise<string> => {
    const tip = () => ({ number, hash: hashOf(number) })
    return (
      await judge(balance(new BlockSelector('finalized', 'finalized')), { ...both, finalityAt: markAt, tip })
    ).verdict.kind
  }
  assert.deepEqual([await kindAt(finalized + lag - 1), await kindAt(finalized + lag)], ['different', 'equal'])
})

test('logs are compared only while the archive is on the chain of the cluster’s head', async () => {
  let looks = 0
  const both = await sides(
    () => [],
    ({ method }) => (method === 'eth_getLogs' ? [] : block(looks++ < 2 ? 19 : 20)),
  )
  const logs: Query = {
    method: 'eth_getLogs',
    params: [fields({ toBlock: new BlockSelector(20, '0x14') })],
    about: 'chain',
  }
  assert.equal((await judge(logs, both)).verdict.kind, 'equal')
  assert.equal(looks, 4, 'it was asked a second time')
})

test('a transaction in a block above the cluster’s head is requested again', async () => {
  let looks = 0
  const both = await sides(
    () => (looks > 1 ? { blockNumber: '0x14' } : null),
    ({ method }) =>
      method === 'eth_getTransactionByHash' ? { blockNumber: looks++ === 0 ? '0x15' : '0x14' } : block(20),
  )
  const transaction: Query = { method: 'eth_getTransactionByHash', params: ['0x01'], about: 'chain' }
  const { verdict } = await judge(transaction, both)
  assert.equal(verdict.kind, 'different', 'null is wrong for a transaction of the head')
  assert.equal(looks, 2)
})

test('the archive is retried after a transient error of its log index, but after no other error', async () => {
  const kindAfter = async (message: string): Promise<string> => {
    const responses = [new Error(message)]
    const both = await sides(
      () => [],
      ({ method }) => (method === 'eth_getLogs' ? (responses.pop() ?? []) : block(HEAD.number)),
    )
    return (await judge({ method: 'eth_getLogs', params: [{}], about: 'chain' }, both)).verdict.kind
  }
  assert.equal(await kindAfter('failed to retrieve log value pointer after last block 20'), 'equal')
  assert.equal(await kindAfter('invalid block range params'), 'different')
})
