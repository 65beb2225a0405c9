/**
 * Measures the CPU time of reads while many callers send them without a pause. Each cell of the table is one kind
 * of read over one transport. Every response is checked for an error, and a sample is compared with geth's.
 */
import type { BenchRow } from '#test/bench/bench.ts'
import {
  type LoadGenerator,
  type LoadReport,
  type LoadSpec,
  median,
  runAt,
  startLoad,
} from '#test/bench/load.ts'
import { postRaw } from '#test/support/post-text.ts'
import { compareResponses } from './compare.ts'
import { startCpuMeter, untilIdle } from './meter.ts'
import { drawRequests, type Load, type Source } from './requests.ts'
import { DROVER, reportRows, type Rig, type RigPlan, type Subject } from './rig.ts'
import { ratioOf, takeTurns } from './rounds.ts'
import type { Traffic } from './serving.ts'

interface Transport extends Pick<LoadSpec, 'headerLines' | 'webSocket'> {
  readonly callsPerRequest: number
}

const TRANSPORTS = {
  http: { callsPerRequest: 1 },
  gzip: { callsPerRequest: 1, headerLines: ['accept-encoding: gzip'] },
  ws: { callsPerRequest: 1, webSocket: true },
  batch10: { callsPerRequest: 10 },
  batch100: { callsPerRequest: 100 },
} satisfies Record<string, Transport>

interface Size {
  readonly loads: readonly Load[]
  /** The number of calls that are drawn for a turn, and sent in rotation. */
  readonly calls: number
  readonly connections: Partial<Record<keyof typeof TRANSPORTS, number>>
}

const SIZES: readonly Size[] = [
  {
    loads: ['balance', 'balanceOf', 'receipt'],
    calls: 30_000,
    connections: { http: 128, gzip: 128, ws: 128, batch10: 64, batch100: 64 },
  },
  {
    // About as many responses are in flight with batches as without. 100 would exceed geth's limit on a batch.
    loads: ['block', 'blockReceipts', 'logsToken'],
    calls: 1_000,
    connections: { http: 64, gzip: 64, ws: 64, batch10: 8 },
  },
]

export interface Cell {
  /** For example `balance/ws`. */
  readonly name: string
  readonly load: Load
  readonly transport: Transport
  readonly connections: number
  readonly calls: number
}

export const CELLS: readonly Cell[] = SIZES.flatMap(({ loads, calls, connections }) =>
  loads.flatMap((load) =>
    Object.entries(connections).map(([transport, connections]) => ({
      name: `${load}/${transport}`,
      load,
      transport: TRANSPORTS[transport as keyof typeof TRANSPORTS],
      connections,
      calls,
    })),
  ),
)

const LOAD_CORE = 1
/** The seconds of load after which V8 has compiled a transport's code, and a kind's code for that transport. */
const WARM_UP_SECONDS = { newTransport: 4, newCell: 1 }
/** The numbers of the requests, within the last turn, whose responses are compared with geth's. */
const SAMPLED = [7, 31, 127, 511, 2_047, 8_191]

export interface SaturationPlan extends RigPlan {
  readonly cells: readonly Cell[]
  /** The length of a turn. */
  readonly seconds: number
}

interface Turn extends LoadReport {
  /** The CPU time of a call. */
  readonly us: number
}

/**
 * Measures the cells. A large response that Drover has not compressed, although the caller asked for it, is a violation.
 *
 * @throws if a request fails, or a sample differs from geth's response
 */
export async function measureSaturation(
  rig: Rig,
  traffic: Traffic,
  plan: SaturationPlan,
): Promise<{ rows: BenchRow[]; violations: string[] }> {
  await using stack = new AsyncDisposableStack()
  const generator = stack.adopt(startLoad({ core: LOAD_CORE }), (load) => load.close())
  const subjects = [rig.geth, ...rig.drovers]
  const warmTransports = new Set<Transport>()
  const rows: BenchRow[] = []

  for (const cell of plan.cells) {
    const seconds = WARM_UP_SECONDS[warmTransports.has(cell.transport) ? 'newCell' : 'newTransport']
    const bodies = drawBodies(cell, traffic.from)
    for (const subject of rig.drovers) await runTurn(generator, subject, { cell, bodies, seconds })
    warmTransports.add(cell.transport)
    await traffic.nextBlock()

    const rounds: Turn[][] = []
    for (let round = 0; round < plan.rounds; round++) {
      const turn = { cell, bodies: drawBodies(cell, traffic.from), seconds: plan.seconds }
      const samplesOf = (subject: Subject) =>
        round === plan.rounds - 1 && subject !== rig.geth ? SAMPLED : []
      rounds.push(
        await takeTurns(round, subjects, (subject) =>
          runTurn(generator, subject, { ...turn, sampled: samplesOf(subject) }),
        ),
      )
    }

    const turnsOf = (subject: number): Turn[] => rounds.map((turns) => turns[subject] as Turn)
    for (const [i, subject] of subjects.entries()) await compareSamples(turnsOf(i), subject, rig.geth)
    const results = subjects.map(({ server }, i) =>
      resultOf(cell, server, { turns: turnsOf(i), baseline: turnsOf(0) }),
    )
    rows.push(...reportRows(results, plan.log))
  }
  return { rows, violations: compressionViolations(rows) }
}

/** Draws the request bodies of a turn. The calls of a batch have different ids. */
export function drawBodies({ load, calls, transport: { callsPerRequest } }: Cell, from: Source): string[] {
  const drawn: string[] = []
  while (drawn.length < calls) drawn.push(...drawRequests(load, 1, from))
  const numbered = drawn.slice(0, calls).map((body, i) => body.replace('"id":1,', `"id":${i % 997},`))
  if (callsPerRequest === 1) return numbered

  const batches = Map.groupBy(numbered, (_, i) => Math.floor(i / callsPerRequest))
  return Array.from(batches.values(), (batch) => `[${batch.join()}]`)
}

export function compressionViolations(rows: readonly BenchRow[]): string[] {
  return rows
    .filter(({ server, uncompressed }) => server === DROVER && Number(uncompressed) > 0)
    .map(({ what, uncompressed }) => `${what}: ${uncompressed} large responses were not compressed`)
}

async function runTurn(
  generator: LoadGenerator,
  { url, webSocket, pids }: Subject,
  turn: { readonly cell: Cell; readonly seconds: number } & Pick<LoadSpec, 'bodies' | 'sampled'>,
): Promise<Turn> {
  const { cell, seconds, ...requests } = turn
  const { callsPerRequest, ...transport } = cell.transport
  const spec = { ...transport, ...requests, connections: cell.connections, until: { seconds } }

  const cpuMs = startCpuMeter(pids)
  const report = await runAt(generator, transport.webSocket ? webSocket : url, spec)
  await untilIdle(pids)
  return { ...report, us: (1_000 * cpuMs()) / (report.requests * callsPerRequest) }
}

async function compareSamples(turns: readonly Turn[], { server }: Subject, geth: Subject): Promise<void> {
  for (const { request, response } of turns.flatMap(({ samples }) => samples))
    compareResponses(request, [
      { server: geth.server, ...(await postRaw(geth.url, request)) },
      { server, headers: {}, body: Buffer.from(response) },
    ])
}

function resultOf(
  { name, transport }: Cell,
  server: string,
  { turns, baseline }: { readonly turns: readonly Turn[]; readonly baseline: readonly Turn[] },
): { row: BenchRow; us: number[] } {
  const [us = [], baselineUs = []] = [turns, baseline].map((all) => all.map(({ us }) => us))
  const rates = turns.map(({ requests, seconds }) => (requests * transport.callsPerRequest) / seconds)
  const uncompressed = turns.reduce((sum, turn) => sum + turn.largeUncompressed, 0)
  const row = {
    what: name,
    server,
    us: median(us),
    ...ratioOf(us, baselineUs),
    'calls/s': Math.round(median(rates)),
    ...(transport === TRANSPORTS.gzip && { uncompressed }),
  }
  return { row, us }
}
