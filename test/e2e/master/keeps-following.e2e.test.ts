/**
 * Promise P10 on a real geth: for every kind of master, and every reason why it may be unable to execute a block,
 * the head moves and the frames prove the same as those of execution. A proxy causes each reason at block 2.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import test from 'node:test'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { type MasterSetup, provenPartOf, startMasters } from '#test/e2e/geth/dishonest/masters.ts'
import type { Lie } from '#test/e2e/geth/dishonest/proxy.ts'
import { inConfig, WITHOUT_RULES } from '#test/e2e/geth/dishonest/world.ts'
import { type BuiltBlock, Devnet, type Hex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { type Call, startRpcServer } from '#test/support/rpc-server.ts'
import { waitFor } from '#test/support/wait.ts'

const HEAD = 3
const RETAINED_STATES = 128
const REFUSAL = { error: { code: -32601, message: 'the method does not exist' } }
/** Stores the result of CLZ, an opcode that Osaka has added. */
const CLZ = `0x${'c1'.repeat(20)}` as Hex
const CLZ_CODE = '0x60011e5f55'
/** The excess blob gas of block 0 is below the chain's target, but above this one. So only block 1 breaks the rule. */
const EXCESS_BLOB_GAS = 500_000
const OTHER_BLOBS = { target: 1, max: 9, baseFeeUpdateFraction: 5_007_716 }
const KINDS = ['witness', 'proofs', 'store'] as const
type Kind = (typeof KINDS)[number]

interface Cause {
  readonly kinds?: readonly Kind[]
  readonly lie?: Lie
  readonly refuses?: (call: Call) => boolean
  /** Changes the genesis file of a master with a store. */
  readonly edit?: (text: string) => string
  readonly trustRulesAt?: number
  /** The numbers of the blocks whose frames are without rules. */
  readonly withoutRules: readonly number[]
}

function causesAt({ hash, parentHash, timestamp }: BuiltBlock): Record<string, Cause> {
  const inBlock =
    (method: string, change: (json: string) => string): Lie =>
    (json, call) =>
      call.method === method && call.params[0] === hash ? change(json) : json
  const isProofBefore = ({ method, params }: Call): boolean =>
    method === 'eth_getProof' && JSON.stringify(params).includes(parentHash)
  const isWitness = ({ method, params }: Call): boolean =>
    method === 'debug_executionWitness' && params[0] === hash
  let witnesses = 0
  const undecodable = inBlock('eth_getBlockByHash', (json) =>
    json.replaceAll('"type":"0x2"', '"type":"0x60"'),
  )
  const hiddenFork = {
    lie: inConfig({ osakaTime: undefined }),
    refuses: ({ method }) => method === 'eth_config' || method === 'eth_call',
    edit: (text) => text.replace('"osakaTime":0,', ''),
    trustRulesAt: 0, // in place of the probe, which would reveal this fork
    withoutRules: [2, 3],
  } satisfies Cause
  return {
    'an unknown fork': { lie: inConfig({ moonTime: timestamp }), withoutRules: [2, 3] },
    'a chain without a rule set': {
      lie: WITHOUT_RULES,
      edit: (text) => text.replace('"chainId"', '"parlia":{},$&'),
      withoutRules: [1, 2, 3],
    },
    'a fork that no config names': hiddenFork,
    'a failed block, which withdraws --trust-rules-at': {
      kinds: ['witness'],
      lie: inConfig({ osakaTime: undefined, moonTime: 0 }),
      refuses: ({ method }) => method === 'eth_config' || method === 'eth_call',
      trustRulesAt: 0,
      withoutRules: [2, 3],
    },
    'a fee rule that no config names, although every block executes': {
      lie: inConfig({ blobSchedule: { osaka: OTHER_BLOBS } }),
      refuses: ({ method }) => method === 'eth_config',
      edit(text) {
        const genesis = JSON.parse(text)
        genesis.config.blobSchedule = { ...genesis.config.blobSchedule, osaka: OTHER_BLOBS }
        return JSON.stringify(genesis)
      },
      withoutRules: [1, 2, 3],
    },
    'a wrong sender': {
      lie: inBlock('eth_getBlockByHash', (json) => json.replaceAll(/(?<="from":"0x)\w{4}/g, 'dead')),
      withoutRules: [],
    },
    'JSON that cannot be decoded': { lie: undecodable, withoutRules: [] },
    'a fork that no config names, in a block whose JSON cannot be decoded': {
      ...hiddenFork,
      lie: (json, call) => undecodable(hiddenFork.lie(json, call), call),
    },
    'a fork that no config names, undecodable JSON, and a witness that is refused once': {
      kinds: ['witness'],
      lie: (json, call) => undecodable(hiddenFork.lie(json, call), call),
      trustRulesAt: hiddenFork.trustRulesAt,
      // The second request is the one for the proven block.
      refuses: (call) =>
        hiddenFork.refuses(call) || isProofBefore(call) || (isWitness(call) && ++witnesses === 2),
      withoutRules: [2, 3],
    },
    'a witness in an unknown format': {
      kinds: ['witness'],
      lie: inBlock('debug_executionWitness', () => '{"state":7}'),
      withoutRules: [],
    },
    'an incomplete witness, and no proofs': {
      kinds: ['witness'],
      lie: inBlock('debug_executionWitness', (json) => JSON.stringify({ ...JSON.parse(json), state: [] })),
      refuses: isProofBefore,
      withoutRules: [2],
    },
    'a node that serves only the walk': {
      kinds: ['witness'],
      refuses: ({ method }) => /^debug_|^eth_getProof/.test(method),
      withoutRules: [1, 2, 3],
    },
    'neither a witness nor proofs': {
      kinds: ['witness'],
      refuses: (call) => isWitness(call) || isProofBefore(call),
      withoutRules: [2],
    },
  }
}

test('the head moves although a block cannot be executed', needs('geth'), async (t) => {
  const user = new Wallet('keeps following')
  const net = await Devnet.start({
    alloc: { ...fund(user), [CLZ]: { balance: '0x0', code: CLZ_CODE } },
    nodes: 0,
  })
  t.after(() => net.stop())
  const genesis = JSON.parse(readFileSync(net.genesisFile, 'utf8'))
  const excessBlobGas = `0x${EXCESS_BLOB_GAS.toString(16)}`
  writeFileSync(net.genesisFile, JSON.stringify({ ...genesis, excessBlobGas }))
  const args = ['--http.api', 'eth,net,web3,debug,admin,testing']
  const geth = await net.addNode({ kind: 'ordinary', args })
  const produce = async (to: Hex) => net.produce({ txs: [await user.sign({ to, gas: 100_000n })] })
  await produce(user.address)
  const second = await produce(CLZ)
  await produce(user.address)

  const setupOf = async (
    kind: Kind,
    { lie, refuses, edit, trustRulesAt }: Partial<Cause>,
  ): Promise<MasterSetup> => {
    const proxy = await startRpcServer('http', async (call) => {
      if (refuses?.(call) || (kind === 'proofs' && call.method.startsWith('debug_executionWitness')))
        return REFUSAL
      const real = await rpcCall(geth.http, call.method, call.params)
      return real.error || !lie ? real : { result: JSON.parse(lie(JSON.stringify(real.result), call)) }
    })
    t.after(() => proxy.stop())
    const store = { genesisFile: net.genesisFile, edit }
    return {
      clientUrl: proxy.url,
      hasPeer: true,
      trustRulesAt,
      store: kind === 'store' ? store : undefined,
    }
  }
  const framesAtHead = async (masters: ReturnType<typeof startMasters>) => [
    ...(await masters.until('the head', ({ head, frames }) => (head === HEAD ? frames : undefined))).values(),
  ]
  const follow = async (...setups: MasterSetup[]) => {
    await using masters = startMasters(setups)
    return await framesAtHead(masters)
  }

  for (const kind of KINDS) {
    const executed = (await follow(await setupOf(kind, {}))).map(provenPartOf)
    for (const [name, cause] of Object.entries(causesAt(second)))
      if ((cause.kinds ?? KINDS).includes(kind))
        await t.test(`${kind}: ${name}`, async () => {
          const frames = await follow(await setupOf(kind, cause))
          assert.deepEqual(frames.map(provenPartOf), executed)
          const flagged = frames.filter(({ withoutRules }) => withoutRules)
          assert.deepEqual(
            flagged.map(({ block, level }) => [block.header.number, level]),
            cause.withoutRules.map((number) => [number, 'root']),
          )
        })
  }

  await t.test('a master with rules and one without derive the same changes', async () => {
    const setups = [await setupOf('witness', {}), await setupOf('witness', { lie: WITHOUT_RULES })]
    await using masters = startMasters(setups)
    const head = (await framesAtHead(masters)).at(-1)?.block.header.number
    const { hasMismatch } = await masters.until('both masters at the head', (view) =>
      view.reported.filter((number) => number === head).length === setups.length ? view : undefined,
    )
    assert.equal(hasMismatch, false)
  })

  const hidden = causesAt(second)['a fork that no config names'] as Cause
  for (const kind of ['witness', 'store'] as const)
    await t.test(`${kind}: a block that no source proves stops the head, until one does`, async () => {
      let isRefusing = true
      const refuses = ({ method, params }: Call): boolean =>
        isRefusing && method === 'eth_getProof' && JSON.stringify(params).includes(second.parentHash)
      const setup = await setupOf(kind, {
        ...hidden,
        refuses: (call) => refuses(call) || !!hidden.refuses?.(call),
      })
      await using masters = startMasters([{ ...setup, hasPeer: false }])
      const stopped = await masters.until('the stop', (view) =>
        view.stoppedAt && view.head === 1 ? view : undefined,
      )
      assert.deepEqual([stopped.stoppedAt, [...stopped.frames.keys()]], [2, [1]])
      for (const source of ['execution', 'bal', 'outcome', 'walk', 'hints'])
        assert.match(masters.logs(), new RegExp(`fork/stopped.*${source}: .*\\(remedy: `))
      isRefusing = false
      assert.equal((await framesAtHead(masters))[1]?.source, 'hints')
      await masters.until('the end of the stop', ({ stoppedAt }) => stoppedAt === undefined || undefined)
    })

  await t.test(
    'a block that has failed counts once it is proven, although a restart lies between',
    async () => {
      const feed = createMemoryRecordLog()
      const isBefore = ({ params }: Call): boolean => JSON.stringify(params).includes(second.parentHash)
      const start = async (refuses: (call: Call) => boolean, hasPeer: boolean) => {
        const setup = await setupOf('witness', {
          ...hidden,
          refuses: (call) => refuses(call) || !!hidden.refuses?.(call),
        })
        return startMasters([{ ...setup, hasPeer }], feed)
      }
      {
        await using masters = await start((call) => call.method === 'eth_getProof' && isBefore(call), false)
        await masters.until('the stop', ({ stoppedAt }) => stoppedAt)
      }

      // Without its witness and proofs, block 2 cannot be executed again. Block 3 executes correctly.
      const isInput = (call: Call): boolean =>
        call.method.startsWith('debug_executionWitness')
          ? call.params[0] === second.hash
          : call.method === 'eth_getProof' && isBefore(call)
      await using masters = await start(isInput, true)
      const [, failed, next] = await framesAtHead(masters)
      assert.deepEqual([failed?.source, next?.source, next?.withoutRules], ['walk', 'witness', true])
    },
  )

  await t.test('a gateway reports a stop in /ready and in drover status', async () => {
    const refuses = ({ method, params }: Call): boolean =>
      /^(admin_nodeInfo|eth_config)$/.test(method) ||
      (method === 'eth_getProof' && JSON.stringify(params).includes(second.hash))
    const { clientUrl: client } = await setupOf('witness', { refuses })
    const cluster = await startCluster({
      client,
      genesisFile: net.genesisFile,
      replicas: 1,
    })
    await using _ = { [Symbol.asyncDispose]: cluster.stop }
    const { url } = cluster.gateway
    await waitFor('the stop at the gateway', 60_000, async () => {
      assert.match(await (await fetch(`${url}/ready`)).text(), /fork\/stopped/)
      const { output } = await DroverProcess.run('status', '--gateway', url)
      assert.match(output, /No source proves block 2: .*hints: .*remedy/)
      return true
    })
  })

  await t.test('the sources of consecutive blocks are requested together', async () => {
    const traced = new Set<unknown>()
    const together = Promise.withResolvers<void>()
    const { clientUrl } = await setupOf('witness', { lie: WITHOUT_RULES })
    const proxy = await startRpcServer('http', async ({ method, params }) => {
      if (method === 'debug_traceBlockByHash') {
        if (traced.add(params[0]).size === HEAD) together.resolve()
        await together.promise
      }
      return rpcCall(clientUrl, method, params)
    })
    t.after(() => proxy.stop())
    await using masters = startMasters([{ clientUrl: proxy.url }])
    await framesAtHead(masters)
    assert.equal(traced.size, HEAD)
    assert.equal(masters.logs().match(/changed the source/g)?.length, 1)
  })

  const framesUpTo = (masters: ReturnType<typeof startMasters>, { hash }: BuiltBlock) =>
    masters.until(`the head ${hash}`, ({ headHash, frames }) => (headHash === hash ? frames : undefined))

  await t.test('a running master outlasts the loss of witnesses and proofs', async () => {
    let isRefusing = false
    let probes = 0
    const refuses = ({ method }: Call): boolean => {
      if (isRefusing && method === 'debug_executionWitnessByBlockHash') probes++
      return isRefusing && /^debug_executionWitness|^eth_getProof/.test(method)
    }
    await using masters = startMasters([await setupOf('witness', { refuses })])
    await framesUpTo(masters, await net.produce())
    isRefusing = true
    await framesUpTo(masters, await net.produce())
    await masters.until('the new profile', () => probes > 3 || undefined)
    const head = await net.produce()
    assert.equal((await framesUpTo(masters, head)).get(head.number)?.source, 'walk')
  })

  await t.test('a failed block is remembered after a restart', async () => {
    const feed = createMemoryRecordLog()
    {
      await using masters = startMasters([await setupOf('witness', hidden)], feed)
      await framesUpTo(masters, await net.produce())
    }
    const next = await produce(user.address)
    await using masters = startMasters([await setupOf('witness', hidden)], feed)
    assert.partialDeepStrictEqual((await framesUpTo(masters, next)).get(next.number), {
      source: 'witness',
      withoutRules: true,
    })
  })

  await t.test(
    'a reorg across a fork replaces blocks without rules by blocks with them, and back',
    async () => {
      const head = await produce(user.address)
      const lie = inConfig({ moonTime: second.timestamp })
      const kinds = ['witness', 'store'] as const
      await using stack = new AsyncDisposableStack()
      const all = []
      for (const kind of kinds) all.push(stack.use(startMasters([await setupOf(kind, { lie })])))
      for (const masters of all) await framesUpTo(masters, head)
      const before = await net.produce({ parent: second.parentHash, timestamp: second.timestamp - 1 })
      for (const masters of all)
        assert.equal((await framesUpTo(masters, before)).get(2)?.withoutRules, undefined)
      const after = await net.produce()
      for (const masters of all) assert.equal((await framesUpTo(masters, after)).get(3)?.withoutRules, true)
    },
  )

  await t.test('a feed without rules skips a gap, and a new one starts without them', async () => {
    const feed = createMemoryRecordLog()
    const start = async (on?: typeof feed) =>
      startMasters([await setupOf('witness', { lie: WITHOUT_RULES })], on)
    let head = await net.produce()
    {
      await using masters = await start(feed)
      await framesUpTo(masters, head)
    }
    for (let i = 0; i < RETAINED_STATES + 8; i++) head = await net.produce({ finalized: head.hash })
    for (const on of [feed, undefined]) {
      await using masters = await start(on)
      assert.equal((await framesUpTo(masters, head)).get(head.number)?.withoutRules, true)
      assert.equal(masters.logs().includes('skipping the feed ahead'), on !== undefined)
    }
  })
})
