/** Two real nodes that disagree, and outages of the replicas and the feed. The tests share one chain, and run in order. */
import assert from 'node:assert/strict'
import { after, before, describe as group, test } from 'node:test'
import { keccak256 } from 'viem'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import type { Cluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { post, result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'
import {
  attach,
  type Bed,
  deliverHead,
  finalityAt,
  HEAD,
  type State,
  STATES,
  startBed,
  untilNode,
} from './bed.ts'
import { ask, type Case, listCases, type Reply, runFilters } from './cases.ts'
import { askAll, askEverything, compareState, describe, isSame, type Replies } from './run.ts'

const PAIRS = { all: 500, atOnce: 50 }
const WAIT_MS = 90_000

group('a cluster with two nodes', needs('geth'), () => {
  let bed: Bed
  let cases: Case[]
  let reference: Replies
  let cluster: Cluster
  before(async () => {
    bed = await startBed({ senders: 1 + 2 * Object.keys(STATES).length, payers: PAIRS.atOnce })
    cases = await listCases(bed, 1, sized(true, false))
    cluster = await attach(bed, [bed.second, bed.good])
    const alone = await attach(bed, [bed.good])
    try {
      await deliverHead(bed, [alone, cluster])
      await untilNode(alone.gateway.url, 0, HEAD)
      reference = await askEverything(bed, alone, cases)
    } finally {
      await alone.stop()
    }
  })
  after(async () => {
    await cluster?.stop()
    await bed?.net.stop()
  })

  /** Adds a block at both nodes at once. */
  const grow = async (txs: readonly Hex[] = []): Promise<void> => {
    const { net, archive, good, second, chain } = bed
    const finality = finalityAt(chain, chain.length + 1)
    const block = await net.produce({ txs, ...finality, to: [archive] })
    chain.push(block)
    await Promise.all([good, second].map((node) => net.importBlock(node, block)))
    await Promise.all([good, second].map((node) => net.setHead(node, block.hash, finality)))
  }
  const untilServed = (source: 'replica' | 'node', url = cluster.gateway.url) =>
    waitFor(`the head from the ${source}`, WAIT_MS, async () => {
      const response = await post(url, {
        jsonrpc: '2.0',
        id: 1,
        method: 'eth_getHeaderByNumber',
        params: ['latest'],
      })
      const { result } = (await response.json()) as { result?: { hash: Hex } }
      const isFromNode = response.headers.has('x-drover-forwarded')
      return (result?.hash === bed.chain.at(-1)?.hash && isFromNode === (source === 'node')) || undefined
    })

  for (const state of Object.keys(STATES) as State[])
    test(`a second node that is ${state} makes no response worse`, async () => {
      const differences = await compareState(bed, cluster, { state, cases, reference })
      assert.equal(differences.length, 0, differences.join('\n'))
    })

  /** Fails for each call that the reference has served, and that now gets a final error or that `mustServe` and is not. */
  const checkOutage = async (mustServe = (_: Case): boolean => false): Promise<void> => {
    const { url } = cluster.gateway
    const served = cases.filter((one) => reference.get(one)?.error === undefined)
    const replies = new Map([...(await askAll(url, served)), ...(await runFilters(url))])
    const faults = [...replies].flatMap(([one, reply]) => {
      const before = reference.get(one) as Reply
      const isFinal =
        before.error === undefined && reply.error !== undefined && reply.error.code !== CODE.limit
      const isRefused = typeof one !== 'string' && mustServe(one) && reply.error !== undefined
      return isFinal || isRefused ? describe(one, { before, reply }) : []
    })
    assert.equal(faults.length, 0, faults.join('\n'))
  }

  test('no call that has succeeded gets a final error while the replica is down, even at a new gateway', async () => {
    const { net, second, chain } = bed
    const head = chain.at(-1) ?? assert.fail()
    await net.importBlock(second, head)
    await net.setHead(second, head.hash, finalityAt(chain, HEAD))
    await untilNode(cluster.gateway.url, 1, HEAD)
    const replica = cluster.replicas[0]?.process ?? assert.fail()
    await replica.kill('SIGKILL')
    await checkOutage()
    await cluster.gateway.process.kill('SIGKILL')
    await cluster.gateway.process.withArgs('--follow-node', 'auto').start()
    await untilServed('node')
    await checkOutage()
    await replica.start()
    await untilServed('replica')
  })

  test('while the feed is down, the replica serves its blocks by any name, and no call gets a final error, even at a new gateway', async () => {
    const { url } = cluster.gateway
    await cluster.feed.kill('SIGKILL')
    // The finalized block stays among the replica's.
    for (let i = 0; i < 4; i++) await grow()
    await untilServed('node')
    const isAtHead = (one: Case): boolean =>
      needOf(one).isOpen && !JSON.stringify(one.params).includes('finalized')
    const mustServe = (one: Case): boolean =>
      hasTrait(one.method, 'paged') ||
      (one.age !== 'sibling' &&
        !isAtHead(one) &&
        !/^drover_(transactionStatus|callWithNearestRules|portableCall)/.test(one.method))
    await checkOutage(mustServe)
    await cluster.gateway.process.kill('SIGKILL')
    await cluster.gateway.process.start()
    await untilServed('node')
    await waitFor('the replica', WAIT_MS, () => result(url, 'drover_getLogs', [{ fromBlock: '0x1' }]))
    await checkOutage(mustServe)

    const pages: { logs: unknown[]; cursor: string; more: boolean }[] = []
    let reply: Reply = { result: { cursor: null } }
    for (; reply.error === undefined && pages.length < 9; pages.push(reply.result as never))
      reply = await ask(url, 'drover_getLogs', [
        { fromBlock: '0x1' },
        (reply.result as { cursor: string }).cursor,
      ])
    const logs = pages
      .slice(0, -1)
      .flatMap((page) => (page.more ? page.logs : assert.fail('the range goes on')))
    assert.equal(reply.error?.code, CODE.limit, "the pages end at the replica's head")
    assert.ok(isSame({ result: logs }, await ask(bed.archive.http, 'eth_getLogs', [{ fromBlock: '0x1' }])))
    await cluster.feed.start()
    await untilServed('replica')
  })

  for (const method of ['eth_sendRawTransaction', 'eth_sendRawTransactionSync'])
    test(`${method} accepts exactly one of each of ${PAIRS.all} pairs with one nonce, at two gateways`, async (t) => {
      const port = String(await freePort())
      const { args } = cluster.gateway.process
      const other = new DroverProcess(...args.with(args.indexOf('--port') + 1, port))
      t.after(() => other.stop())
      await other.start()
      const urls = [cluster.gateway.url, `http://127.0.0.1:${port}`]
      for (const url of urls) await untilServed('replica', url).then(() => untilLinked(url))
      for (let sent = 0; sent < PAIRS.all; sent += PAIRS.atOnce) {
        const pairs = await Promise.all(
          bed.payers.map((payer) => {
            const nonce = payer.nonce++
            return Promise.all([1n, 2n].map((value) => payer.sign({ to: payer.address, nonce, value })))
          }),
        )
        const replies = pairs.map((pair) =>
          pair.map((raw, i) =>
            ask(urls[i] as string, method, method.endsWith('Sync') ? [raw, 60_000] : [raw]),
          ),
        )
        await grow()
        const winners = await Promise.all(
          replies.map(async (pair, i) => {
            const loser = await Promise.any(
              pair.map((reply, side) => reply.then(({ error }) => (error ? side : assert.fail()))),
            ).catch(() => assert.fail(`both transactions of pair ${sent + i} were accepted`))
            assert.equal((await pair[loser])?.error?.message, 'replacement transaction underpriced')
            return [pairs[i]?.[1 - loser] as Hex, pair[1 - loser] as Promise<Reply>] as const
          }),
        )
        for (const [raw] of winners)
          for (const { http } of [bed.good, bed.second])
            await waitFor(
              'the winner in each pool',
              WAIT_MS,
              async () => (await result(http, 'eth_getTransactionByHash', [keccak256(raw)])) ?? undefined,
            )
        await grow(winners.map(([raw]) => raw))
        for (const [raw, reply] of winners)
          assert.ok(JSON.stringify((await reply).result).includes(keccak256(raw)))
      }
    })
})
