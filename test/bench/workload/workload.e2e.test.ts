/** Tests the parts of the workload benchmark that need neither geth nor a test bed. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { Worker } from 'node:worker_threads'
import { encodeFunctionData, encodePacked, parseAbi } from 'viem'
import { createPrng } from '#base/lib/prng.ts'
import { breakEven } from '#test/bench/charts.ts'
import { balanceOf, multicall, NEVER, quote, swapV2, swapV3, transfer } from './calls.ts'
import { checkFrames, compareResponses } from './compare.ts'
import { figuresOf } from './figures.ts'
import { keep } from './keep.ts'
import { mergePrestates } from './mainnet-bed.ts'
import { startCpuMeter } from './meter.ts'
import { drawRequests, LOADS, REVERTING_ID_MIN, type Targets } from './requests.ts'
import { BESIDE, DROVER } from './rig.ts'
import { ratioOf, RoundRepeater, takeTurns } from './rounds.ts'
import { CELLS, compressionViolations, drawBodies } from './saturation.ts'
import { warmUpLoads } from './serving.ts'
import { addressOf, CONTRACTS, type Contracts, holder, POOL_FEE, token } from './world.ts'

const LINUX_ONLY = { skip: process.platform !== 'linux' && 'the benchmark runs only on Linux' }
const many = <T>(count: number, make: (index: number) => T): T[] =>
  Array.from({ length: count }, (_, i) => make(i))
const TARGETS: Targets = {
  holders: 50_000,
  contracts: Object.fromEntries(CONTRACTS.map((name) => [name, addressOf(name)])) as Contracts,
  traders: many(1_000, holder),
  pools: many(8, (i) => addressOf(`pool ${i}`)),
  blocks: many(16, (i) => 500 + i),
  transactions: many(3_000, (i) => addressOf(`transaction ${i}`)),
  newest: [],
  headHash: `0x${'ab'.repeat(32)}`,
}

test('calls are encoded as viem encodes them', () => {
  const encode = (signature: string, ...args: unknown[]) =>
    encodeFunctionData({ abi: parseAbi([`function ${signature}` as string]), args } as never)
  const owner = holder(1)
  const swap = { route: [3, 0, 5], amount: 7n }
  const path = encodePacked(
    ['address', 'uint24', 'address', 'uint24', 'address'],
    [token(3), POOL_FEE, token(0), POOL_FEE, token(5)],
  )
  const inner = [balanceOf(2, owner), quote(TARGETS, swap), transfer(1, owner, 9n)]
  assert.deepEqual(
    [...inner, swapV2(TARGETS, swap, owner), swapV3(TARGETS, swap, owner), multicall(TARGETS, inner)].map(
      ({ data }) => data,
    ),
    [
      encode('balanceOf(address)', owner),
      encode('quoteExactInput(bytes,uint256)', path, 7n),
      encode('transfer(address,uint256)', owner, 9n),
      encode(
        'swapExactTokensForTokens(uint256,uint256,address[],address,uint256)',
        7n,
        0n,
        swap.route.map(token),
        owner,
        NEVER,
      ),
      encode('exactInput((bytes,address,uint256,uint256,uint256))', [path, owner, NEVER, 7n, 0n]),
      encode(
        'aggregate3((address,bool,bytes)[])',
        inner.map(({ to, data }) => [to, false, data]),
      ),
    ],
  )
})

test('drawRequests draws new arguments for each round, and the same ones for the same seed', () => {
  for (const load of LOADS.filter((load) => !['eachTransaction', 'fiveIndexers'].includes(load))) {
    const from = () => ({ prng: createPrng(load), targets: TARGETS })
    const continued = from()
    const first = drawRequests(load, 1, continued)
    assert.deepEqual(drawRequests(load, 1, from()), first, load)
    assert.notDeepEqual(drawRequests(load, 1, continued), first, load)
  }
})

test('the mix has 1,000 requests with fixed shares, in random order', () => {
  const methods = drawRequests('mix', 1, { prng: createPrng(1), targets: TARGETS }).map(
    (body) => JSON.parse(body).method,
  )
  assert.equal(methods.length, 1_000)
  assert.equal(methods.filter((method) => method === 'eth_call').length, 509)
  assert.ok(new Set(methods.slice(0, 50)).size > 3)
})

test('realCalls have senders and a block hash, half are in batches of ten, and a tenth revert', () => {
  const bodies = drawRequests('realCalls', 1, { prng: createPrng(1), targets: TARGETS }).map((body) =>
    JSON.parse(body),
  )
  const batches = bodies.filter(Array.isArray)
  const calls = bodies.flat()

  assert.equal(calls.length, 509)
  assert.deepEqual(
    batches.map((batch) => new Set(batch.map(({ id }) => id)).size),
    many(25, () => 10),
  )
  assert.equal(calls.filter(({ id }) => id >= REVERTING_ID_MIN).length, 51)
  assert.ok(calls.every(({ params: [call, block] }) => call.from && block.blockHash === TARGETS.headHash))
})

test('warmUpLoads has the calls of the mix three times, if they are measured', () => {
  assert.deepEqual(warmUpLoads(LOADS), ['mix', 'calls', 'realCalls'])
  assert.deepEqual(warmUpLoads(['mix', 'block']), ['mix', 'calls', 'calls'])
  assert.deepEqual(warmUpLoads(['realCalls', 'block']), ['realCalls', 'block', 'calls', 'calls'])
  assert.deepEqual(warmUpLoads(['block']), ['block'])
})

test('figuresOf ends with the worst kind of request and the worst cell at saturation', () => {
  const names = [...LOADS, 'mainnetCalls', 'randomTrace', ...CELLS.map(({ name }) => name)]
  const figuresWith = (dearest: string) =>
    figuresOf([
      ...names.map((what) => ({ what, server: BESIDE, ratio: 3 })),
      ...names.map((what) => ({ what, server: DROVER, ratio: what === dearest ? 2 : 1 })),
    ])

  assert.equal(
    Object.keys(figuresWith('mix')).join(),
    'mix,calls,calls_mainnet,balance,balance_of,receipt,block_receipts,logs_token,trace_random,worst,saturated',
  )
  for (const name of names) {
    const { worst, saturated } = figuresWith(name)
    assert.deepEqual([worst, saturated], name.includes('/') ? [1, 2] : [2, 1], name)
  }
})

test('drawBodies fills each batch of a cell with calls that have different ids', () => {
  const cell = CELLS.find(({ name }) => name === 'receipt/batch100') ?? assert.fail()
  const batches = drawBodies(cell, { prng: createPrng(1), targets: TARGETS })
  const idCounts = batches.map((batch) => new Set(JSON.parse(batch).map(({ id }: { id: number }) => id)).size)

  assert.deepEqual(
    idCounts,
    many(cell.calls / 100, () => 100),
  )
})

test('compressionViolations names the cells in which this checkout skipped gzip', () => {
  const rows = [
    { what: 'block/gzip', server: DROVER, uncompressed: 1 },
    { what: 'receipt/gzip', server: DROVER, uncompressed: 0 },
    { what: 'receipt/gzip', server: BESIDE, uncompressed: 9 },
    { what: 'block/http', server: DROVER },
  ]
  assert.deepEqual(compressionViolations(rows), ['block/gzip: 1 large responses were not compressed'])
})

test('mergePrestates keeps the first value of a slot, and the highest balance', () => {
  const word = (digit: number) => `0x${String(digit).padStart(64, '0')}`
  const block = (balance: string, storage: Record<string, string>) => ({
    file: { accounts: { '0xa': { nonce: '0x1', balance, codeHash: '0xc0de', storage } } },
  })
  const blocks = [
    block('0x2', { '0x1': '0x3' }),
    block('0x10', { '0x1': '0x4', '0x2': '0x5' }),
    block('0x3', {}),
  ]

  assert.deepEqual(mergePrestates(blocks, new Map([['0xc0de', Uint8Array.of(0xfe)]])), {
    '0xa': {
      nonce: '0x1',
      balance: '0x10',
      code: '0xfe',
      storage: { [word(1)]: word(3), [word(2)]: word(5) },
    },
  })
})

test('RoundRepeater repeats disturbed rounds until the run has no repeat left', async () => {
  const disturbed = [1, 3, 4, 5]
  let rounds = 0
  let reads = 0
  const repeater = new RoundRepeater(2, () => reads)
  const run = () =>
    repeater.run(
      async () => void reads++,
      async () => {
        if (disturbed.includes(++rounds)) reads++
        return rounds
      },
    )

  assert.deepEqual([await run(), await run(), await run(), await run()], [2, 4, 5, 6])
  assert.deepEqual(repeater.counts, { repeated: 2, kept: 2 })
})

test('compareResponses checks each item of a batch, and requires a revert where the id announces one', () => {
  const compare =
    (...items: object[]) =>
    () =>
      compareResponses('[]', [{ server: 'geth', headers: {}, body: Buffer.from(JSON.stringify(items)) }])
  const result = { id: 1, result: '0x' }
  const revert = { id: REVERTING_ID_MIN, error: { code: 3 } }

  compare(result, revert)()
  assert.throws(compare(result, { ...revert, id: 2 }), /geth has no result/)
  assert.throws(compare(result, { ...revert, error: { code: -32000 } }), /geth has no revert/)
  assert.throws(compare({ ...result, id: REVERTING_ID_MIN }), /geth has no revert/)
})

test('compareResponses accepts only equal results that no server forwarded', () => {
  const response = (server: string, text: string, headers = {}) => ({
    server,
    headers,
    body: Buffer.from(text),
  })
  const right = '{"id":1,"result":{"a":["0x1"],"b":null}}'
  const compare =
    (last: string, headers = {}) =>
    () =>
      compareResponses('{}', [
        response('geth', `${right}\n`),
        response('replica', right),
        response('gateway', last, headers),
      ])
  compare('{"result":{"b":null,"a":["0x1"]},"id":1}')()
  assert.throws(
    compare(right.replace('0x1', '0x2')),
    /gateway differs from geth at \.result\.a\.0: "0x2" instead of "0x1"/,
  )
  assert.throws(compare(right.replace(',"b":null', '')), /at \.result\.b: nothing instead of null/)
  assert.throws(compare(right, { 'x-drover-forwarded': '1' }), /gateway forwarded the request/)
  for (const text of ['{"id":1,"error":{"code":3}}', '{"id":1,"result":null}'])
    assert.throws(
      () => compareResponses('{}', [response('geth', text), response('replica', text)]),
      /geth has no result/,
    )
})

test('compareResponses requires only a result of another execution client', () => {
  const response = (server: string, result: unknown) => ({
    server,
    headers: {},
    body: Buffer.from(JSON.stringify({ result })),
  })
  const compare = (ofReth: unknown, ofReplica: unknown) => () =>
    compareResponses('{}', [
      response('geth', 1),
      { ...response('reth', ofReth), mayDiffer: true },
      response('replica', ofReplica),
    ])
  compare(2, 1)()
  assert.throws(compare(null, 1), /reth has no result/)
  assert.throws(compare(2, 2), /replica differs/)
})

test('breakEven interpolates the last crossing', () => {
  const of = (...ys: number[]) => breakEven([0, 10, 50], ys, [5, 5, 5])
  assert.deepEqual([of(4, 6, 2), of(4, 4, 4), of(6, 4, 6)], [20, 0, undefined])
})

test('checkFrames requires a proven frame from the expected source for each block', () => {
  const frame = { number: 7, level: 'root', source: 'execute' } as const
  checkFrames([{ ...frame, number: 6, source: 'witness' }, frame], [7], 'execute')
  assert.throws(() => checkFrames([frame], [7, 8], 'execute'), /block 8 has frames from \[\]/)
  assert.throws(
    () => checkFrames([frame, { ...frame, source: 'witness' }], [7], 'execute'),
    /execute,witness/,
  )
  assert.throws(() => checkFrames([{ ...frame, level: 'receipts' }], [7], 'execute'), /level receipts/)
})

test('takeTurns rotates the order of the turns, but not of the results', async () => {
  const order: string[] = []
  for (const round of [0, 1, 2]) {
    const results = await takeTurns(round, ['a', 'b', 'c'], async (subject) => {
      order.push(subject)
      return subject
    })
    assert.deepEqual(results, ['a', 'b', 'c'])
  }
  assert.equal(order.join(''), 'abcbcacab')
})

test('ratioOf is the median of the ratios, not the ratio of the medians', () => {
  assert.deepEqual(ratioOf([1, 8, 9], [4, 2, 18]), { ratio: 0.5, range: '0.25 to 4.00' })
})

test('startCpuMeter counts the time of a thread that has exited', LINUX_ONLY, async () => {
  const usedMs = startCpuMeter([process.pid])
  await once(
    new Worker('while (process.threadCpuUsage().user < 150_000);', { eval: true, execArgv: [] }),
    'exit',
  )
  assert.ok(usedMs() >= 100)
})

test('keep builds a directory once, although two callers need it at the same time', LINUX_ONLY, async (t) => {
  const path = join(tempDir(t), 'bed')
  let builds = 0
  const build = async (dir: string): Promise<void> => writeFileSync(join(dir, `build ${++builds}`), '')
  await Promise.all([keep(path, build), keep(path, build)])
  assert.deepEqual([builds, readdirSync(path)], [1, ['build 1']])
})

test('keep leaves nothing of a build that was killed or that failed', LINUX_ONLY, async (t) => {
  const parent = tempDir(t)
  const path = join(parent, 'bed')
  const script = `import { keep } from '${import.meta.resolve('./keep.ts')}'
    await keep(process.argv[1], () => process.kill(process.pid, 'SIGKILL'))`
  assert.equal(spawnSync(process.execPath, ['--input-type=module', '-e', script, path]).signal, 'SIGKILL')
  assert.match(readdirSync(parent).join(), /^bed\.partial-\w+$/)
  await assert.rejects(
    keep(path, () => Promise.reject(new Error('no disk space'))),
    /no disk space/,
  )
  assert.deepEqual(readdirSync(parent), [])
})

function tempDir(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), 'drover-keep-'))
  t.after(() => rmSync(dir, { recursive: true }))
  return dir
}
