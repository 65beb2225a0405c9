/**
 * A master follows a geth whose HTTP port has only the default namespaces. For blocks with
 * edge-case transactions, the deltas proven with `eth_getProof` alone must equal those from executing all
 * blocks since genesis.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createWebSocketClient } from '#base/io/node/web-socket/client.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createBestEffortCalls } from '#master/client/cancellable-calls.ts'
import { createExecutionClient, type ExecutionClient } from '#master/client/client.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import { createExecutorClient } from '#master/execute/messages.ts'
import { createExecutor } from '#master/execute/executor.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { ACCESS_LIST_TIMEOUT_MS } from '#master/limits.ts'
import { identifyChain } from '#master/chain/chain-source.ts'
import { stored } from '#store/testing/stored.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import { mixture, combineVectors } from './adversarial/mixture.ts'
import { createVectors } from './adversarial/vectors.ts'
import { Devnet, type Hex } from './devnet.ts'
import { Wallet } from './wallet.ts'

const BLOCKS = sized(30, 60)
const DEFAULT_NAMESPACES = /^(eth|net|web3)_/

/**
 * Wraps the connection to a node so that it rejects other namespaces with geth's error, and counts the requested keys.
 */
function onDefaultFlags(client: ExecutionClient, count: { keys: number }): ExecutionClient {
  const request: ExecutionClient['request'] = async (method, params) => {
    if (!DEFAULT_NAMESPACES.test(method))
      return { error: { code: -32601, message: `the method ${method} does not exist/is not available` } }
    if (method === 'eth_getProof') count.keys += 1 + (params[1] as unknown[]).length
    return client.request(method, params)
  }
  return {
    ...client,
    request,
    async call(method, params) {
      const outcome = await request(method, params)
      return 'result' in outcome ? outcome.result : assert.fail(`${method}: ${outcome.error.message}`)
    },
  }
}

async function buildAdversarialChain(fork: 'osaka' | 'amsterdam'): Promise<Devnet> {
  const prng = createPrng(5)
  Wallet.gasScale = fork === 'amsterdam' ? 5n : 1n
  let net: Devnet | undefined
  const nonceOf = async (address: Hex): Promise<number> =>
    Number(await net?.nodes[0]?.rpc('eth_getTransactionCount', address, 'latest'))
  const vectors = createVectors(prng.child('vectors'), nonceOf)
  net = await Devnet.start({ alloc: vectors.alloc, fork })
  await net.produce(combineVectors([await vectors.setup()]))
  for (let number = 2; number <= BLOCKS; number++) {
    const parts = []
    // One at a time, because each vector signs with the next nonce.
    for (const name of mixture(vectors.names, prng.child(`block ${number}`)))
      parts.push(await vectors.make(name))
    await net.produce(combineVectors(parts))
  }
  return net
}

for (const fork of ['osaka', 'amsterdam'] as const)
  test(`${fork}: blocks proven with standard methods alone have the same deltas as execution from genesis`, {
    ...needs('geth'),
    timeout: scaled(400_000),
  }, async (t) => {
    const net = await buildAdversarialChain(fork)
    const clock = createClock()
    const http = createHttpClient()
    try {
      const connect = (timeoutMs: number): ExecutionClient =>
        createExecutionClient(
          { url: net.nodes[0]?.http ?? '', timeoutMs },
          { clock, random: createRandom(), http, webSocket: createWebSocketClient(), log: silent },
        )
      const count = { keys: 0 }
      const rounds: number[] = []
      const log: Logger = { ...silent, debug: (_, facts) => void rounds.push(Number(facts?.['rounds'])) }
      const client = onDefaultFlags(connect(10_000), count)
      const brief = createBestEffortCalls(() => connect(ACCESS_LIST_TIMEOUT_MS), {
        isPersistent: false,
        clock,
      })
      // geth serves block access lists only on its authenticated port.
      const engine: EngineClient = {
        async request(method, params) {
          return { result: await net.nodes[0]?.engine(method, ...params) }
        },
      }
      const source = fork === 'amsterdam' ? 'bal' : 'proofs'
      const chain = await identifyChain(
        client,
        {
          heavy: client,
          bestEffortCalls: brief,
          engine,
          clock,
          log,
        },
        new AbortController().signal,
      )
      const [prover] = chain.provers()
      assert.equal(prover.source, source)

      const [mine, theirs] = mailboxPair<ChannelMessage>()
      const metrics = createMasterMetrics(createMeterRegistry())
      createExecutor(theirs, { compress: stored, clock, log: silent, metrics })
      const executor = createExecutorClient(mine)
      const generation = await chain.newFeed()
      assert.equal(generation.base.number, 0)
      const readBack = {
        canonical: () => [generation.base],
        heads: () => undefined,
        rulesRecords: () => ({ own: undefined, others: [] }),
        base: () => generation,
        generation: () => ({ body: generation }),
      } as unknown as ReadBack
      await chain.open(readBack, executor)

      const genesis = parseGenesis(readFileSync(net.genesisFile, 'utf8'))
      const whole = MapState.fromGenesis(genesis)
      for (let number = 1; number <= BLOCKS; number++) {
        const { hash } = (await client.call('eth_getBlockByNumber', [`0x${number.toString(16)}`, false])) as {
          hash: never
        }
        const fetched = (await prover.fetch(hash)) ?? assert.fail('the node lacks the block')
        assert('block' in fetched, 'the node lacks the state')
        const { block } = fetched
        assert(!('rlp' in block || 'hashes' in block), 'a block that needs proofs is decoded')
        const executed = executeBlock(block, genesis.config.rulesAt(number, block.header.timestamp), whole)
        if (executed.kind === 'rejected') assert.fail(executed.reason)
        whole.applyDelta(executed.delta)
        whole.hashes.set(number, block.header.hash)
        const outcome = await prover.prove(fetched, executor)
        if (outcome.kind !== 'proven') assert.fail(outcome.reason)
        assert.deepEqual(outcome.frame.block, refOf(block.header))
        assert.equal(outcome.frame.deltaHash, toHex(executed.deltaHash), `block ${number}`)
        assert.equal(outcome.frame.level, 'root')
      }
      rounds.sort((a, b) => a - b)
      // An access list names all keys, so only the neighbours of removed keys can need a second round.
      if (source === 'bal') assert((rounds.at(-1) ?? 0) <= 2, `${rounds.at(-1)} rounds`)
      t.diagnostic(
        `rounds: ${rounds[BLOCKS >> 1]} in the median, ${rounds.at(-1)} at most; ${Math.round(count.keys / BLOCKS)} keys a block`,
      )
    } finally {
      http.close()
      await net.stop()
    }
  })
