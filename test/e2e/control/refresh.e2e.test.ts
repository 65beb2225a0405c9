/**
 * Runs `drover refresh` on a cluster attached to a running geth, while callers use two
 * gateways. The command is killed twice and run again.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { messageOf } from '#lib/fault.ts'
import { type ControlRig, startControlRig } from '#test/e2e/control/rig.ts'
import { type AttachedRig, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { drover, killedWhen, shellCommandFor, WAIT_MS } from '#test/e2e/snapshot/commands.ts'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { sized } from '#test/support/size.ts'

test('drover refresh moves the gateways to a new generation while callers read', needs('geth'), async (t) => {
  await using stack = new AsyncDisposableStack()
  const rig = await startAttachedRig({
    accounts: 200,
    slots: 600,
    seed: 'refresh',
    history: 4,
    finalityLag: 2,
    payments: 1,
  })
  stack.defer(rig.stop)
  const control = stack.use(await startControlRig('drover', { count: 1 }))
  const [first, second] = [await startGeneration(1, rig, control), await startGeneration(2, rig, control)]
  for (const { stop } of [first, second]) stack.defer(stop)
  await drover('control', 'generation', 'add', first.feed, ...control.flags)
  await first.start('one')
  const urls = await startGateways([first, second], control, stack)
  rig.network.begin()
  const named = (number: string | undefined) => (number === '1' ? first : second)
  const words = [
    ...['refresh', ...control.flags, '--new-feed', second.feed],
    ...['--start', await shellCommandFor(([number, cluster = '']) => named(number).start(cluster), stack)],
    ...['--stop', await shellCommandFor(([number]) => named(number).stop(), stack)],
  ]
  const refresh = [...words, '--ready', second.url]
  const callers = sized(2, 64)
  const clients = startCallers(urls, rig, await oldReadsOf(rig), callers)
  stack.defer(clients.stop)
  const kills = [await killedWhen(second.isRunning, ...refresh)]
  const { output } = await DroverProcess.run(...words, '--ready', first.url)
  if (!output.includes(`--ready: ${first.url} follows`))
    clients.violations.push(`an old replica counted as ready: ${output}`)
  const stricter = await DroverProcess.run(...refresh, '--master-quorum', '2')
  if (!stricter.output.includes('already uses this feed with --master-quorum 1'))
    clients.violations.push(`a different --master-quorum was not rejected: ${stricter.output}`)
  kills.push(await killedWhen((log) => /waiting:|gateways serve/.test(log), ...refresh))
  t.diagnostic(await drover(...refresh))
  const headAfter = clients.counts.head
  await sleep(sized(1_000, 15_000))
  await waitFor('a block of the new generation', WAIT_MS, () => clients.counts.head > headAfter || undefined)
  await clients.stop()
  const { violations, counts } = clients
  if (first.isRunning()) violations.push('the old generation was not stopped')
  t.diagnostic(`${counts.answers} responses and ${kills.filter(Boolean).length} kills`)
  assert.deepEqual(violations, [])
})

/** Starts one generation: a feed host, a master, and a replica that syncs the state. */
async function startGeneration(number: number, { socket }: AttachedRig, { dir, flags }: ControlRig) {
  const [feed, master, replica] = ['feed', 'm', 'r'].map(
    (name) => `unix:${join(dir, `${name}${number}.link`)}`,
  ) as [string, string, string]
  const [port, masterPort] = [await freePort(), await freePort()]
  const own = (id: string): string[] => [
    '--id',
    id + number,
    '--datadir',
    join(dir, id + number),
    ...flags,
    '--generation',
    `${number}`,
  ]
  let processes: DroverProcess[] = []
  let started: Promise<unknown> | undefined
  const start = (cluster: string): Promise<unknown> => {
    processes = [
      [
        'replica',
        ...own('r'),
        '--port',
        `${port}`,
        '--listen',
        replica,
        '--masters',
        master,
        '--state=sync',
        '--sync-duty-cycle',
        '100',
        '--min-free-disk',
        '0',
      ],
      [
        'master',
        ...own('m'),
        '--port',
        `${masterPort}`,
        '--listen',
        master,
        '--client',
        `ipc:${socket}`,
        '--cluster',
        cluster,
      ],
      ['feed', 'serve', '--datadir', join(dir, `feed${number}`), '--listen', feed],
    ].map((words) => new DroverProcess(...words))
    return Promise.all(processes.map((one) => one.start(WAIT_MS)))
  }
  return {
    feed,
    master,
    replica,
    url: `http://127.0.0.1:${port}`,
    start: (cluster: string) => (started ??= start(cluster)),
    isRunning: () => processes.some(({ isRunning }) => isRunning),
    stop: async () => void (await Promise.all(processes.map((one) => one.stop()))),
  }
}

async function startGateways(
  generations: readonly Record<'master' | 'replica', string>[],
  { flags }: ControlRig,
  stack: AsyncDisposableStack,
): Promise<string[]> {
  const links = (role: 'master' | 'replica'): string[] => [
    `--${role}s`,
    generations.map((one) => one[role]).join(),
  ]
  const urls: string[] = []
  for (const id of ['g1', 'g2']) {
    const port = await freePort()
    const gateway = new DroverProcess(
      'gateway',
      '--id',
      id,
      '--port',
      `${port}`,
      ...flags,
      ...links('master'),
      ...links('replica'),
    )
    stack.defer(() => gateway.stop())
    await gateway.start()
    urls.push(`http://127.0.0.1:${port}`)
  }
  for (const url of urls) await waitFor('a head', WAIT_MS, () => result(url, 'eth_blockNumber'))
  return urls
}

type OldRead = readonly [method: string, params: readonly unknown[], expected: unknown]

/** Returns reads of blocks from before both feeds, which the masters cache, with geth's results. */
function oldReadsOf({ twin }: AttachedRig): Promise<OldRead[]> {
  const calls = ['0x1', '0x2'].flatMap((number): [string, unknown[]][] => [
    ['eth_getBlockByNumber', [number, true]],
    ['eth_getBlockReceipts', [number]],
    ['eth_getLogs', [{ fromBlock: '0x0', toBlock: number }]],
  ])
  return Promise.all(
    calls.map(
      async ([method, params]): Promise<OldRead> => [method, params, await result(twin, method, params)],
    ),
  )
}

/**
 * Starts the callers. Each head must be at least the highest one that any caller had seen before the request.
 */
function startCallers(
  urls: readonly string[],
  { world }: AttachedRig,
  oldReads: readonly OldRead[],
  callers: number,
) {
  const [violations, counts] = [[] as string[], { answers: 0, head: 0, headsBack: 0, failed: 0 }]
  let isOn = true
  const round = async (turn: number): Promise<void> => {
    const request = (method: string, ...params: unknown[]) =>
      result(urls[turn++ % urls.length] as string, method, params)
    const [seen, head] = [counts.head, await request('eth_blockNumber')]
    if (Number(head) < seen) violations.push(`head ${Number(head)} after ${seen} (${++counts.headsBack})`)
    counts.head = Math.max(counts.head, Number(head))
    if ((await request('eth_getBlockByNumber', head, false)) === null)
      violations.push(`block ${head} was served and is now unknown`)
    await request('eth_getBalance', world.holder(turn % world.holders), 'latest')
    const [method, params, expected] = oldReads[Math.floor(turn / urls.length) % oldReads.length] as OldRead
    if (!isDeepStrictEqual(await request(method, ...params), expected))
      violations.push(`${method} ${JSON.stringify(params)} differs from geth's`)
    counts.answers += 4
  }
  const all = Array.from({ length: callers }, async (_, turn) => {
    while (isOn)
      await round(turn++).catch((error: unknown) =>
        violations.push(`${messageOf(error)} (${++counts.failed})`),
      )
  })
  const stop = async (): Promise<void> => {
    isOn = false
    await Promise.all(all)
  }
  return { violations, counts, stop }
}
