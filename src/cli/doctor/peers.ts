/**
 * Checks another process of the cluster with a handshake on its `status` service. A process that has not started is
 * unknown, and no failure, because machines start in any order. One that runs and rejects this machine is.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClusterFile, Machine } from '#service/cluster-file/cluster-file.ts'
import { isLoopback, splitAddress } from '#service/cluster-file/topology.ts'
import { type About, digestOfFile, parseAbout } from '#service/runtime/about.ts'
import { ownBuild } from '#service/runtime/release.ts'
import { PORTS } from '#base/io/net/ports.ts'
import type { Transport } from '#base/io/net/transport.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { identifyPort } from '#base/io/node/net/identify-port.ts'
import { resolvesToLoopback } from '#base/io/node/net/own-address.ts'
import { parseSocketAddress } from '#base/io/node/net/transport.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { DNS_ERRNO, dnsRemedy, errnoOf } from '#base/lib/network-error.ts'
import type { Finding } from '#master/profile/findings.ts'
import { dial } from '#cluster/net/dial.ts'
import { STATUS_VERSIONS } from '#cluster/net/versions.ts'
import { formatMs, inTime } from './report.ts'

/** Time for two heartbeats. The first follows the handshake, whose work inflates its round trip. */
const MEASURE_MS = 600
/** A busy member may answer its first heartbeat late. */
const MEASURE_WAITS_MAX = 5
const RESET_PAUSE_MS = 1_000
/** Consistency does not depend on clocks, but the age of the head and the schedule of snapshots do. */
const CLOCK_OFFSET_MS_MAX = 2_000

const SILENT: FaultCode = 'net/unreachable'

type PeerFinding = Finding & { readonly code?: FaultCode }

/** A seed in a file without machines has only an address. */
export interface Peer {
  readonly address: string
  readonly id?: string
  /** The name in its handshake. The feed host and the dashboard give their role. */
  readonly name?: string
  readonly machine?: Machine
}

export interface PeerDeps {
  readonly file: Pick<ClusterFile, 'path'>
  readonly secret: string | undefined
  readonly transport: Transport
}

export interface Greeting {
  readonly name: string
  readonly about: About | undefined
  /** This machine's wall clock before and after the handshake, in which the peer read its own. */
  readonly betweenMs: readonly [number, number]
  readonly roundTripMs: number | undefined
}

/** Returns the finding about a process on another machine. */
export async function checkPeer(peer: Peer, deps: PeerDeps): Promise<PeerFinding> {
  const { address, id = 'seed', machine } = peer
  const host = splitAddress(address)?.host ?? ''
  const [isHidden, outcome] = await Promise.all([
    machine !== undefined && !isLoopback(machine) && resolvesToLoopback(host),
    greetAgainAfterReset(address, deps),
  ])
  if (isHidden) {
    const text = `${host} resolves to a loopback address here, but it is another machine`
    return { topic: id, status: 'failed', text, remedy: 'correct /etc/hosts or DNS' }
  }
  return outcome instanceof Fault ? explainFailure(peer, outcome) : judgeGreeting(peer, outcome, deps)
}

/** Returns a finding about this machine if none of several processes elsewhere has even refused a connection. */
export function suspectOwnNetwork(others: readonly PeerFinding[]): Finding[] {
  if (others.length < 2 || others.some(({ code }) => code !== SILENT)) return []
  const remedy = "check this machine's own network and firewall first"
  return [{ topic: 'network', status: 'limited', text: 'this machine reaches no other machine', remedy }]
}

/** The doctor on another machine listens on its ports for a moment, and resets a connection once. A firewall keeps doing so. */
async function greetAgainAfterReset(address: string, deps: PeerDeps): Promise<Greeting | Fault> {
  const outcome = await greet(address, deps)
  if (errnoOf(outcome) !== 'ECONNRESET') return outcome
  await sleep(RESET_PAUSE_MS)
  return greet(address, deps)
}

/** Completes a handshake and measures the round trip. Returns the Fault if that fails. */
export async function greet(address: string, { secret, transport }: PeerDeps): Promise<Greeting | Fault> {
  const done = new AbortController()
  const startMs = Date.now()
  try {
    const dialling = dial(
      { address, service: 'status', versions: STATUS_VERSIONS, role: 'operator', name: 'doctor', secret },
      {
        transport,
        clock: createClock(),
        random: createRandom(),
        take(connection, { name, about }) {
          connection.onMessage(() => {})
          connection.onLost(() => {})
          return { connection, name, about: parseAbout(about), betweenMs: [startMs, Date.now()] as const }
        },
      },
      done.signal,
    )
    const { connection, ...greeting } = await inTime(address, dialling)
    for (let waits = 0; waits < MEASURE_WAITS_MAX; waits++) {
      await sleep(MEASURE_MS)
      if (connection.roundTrip.minMs() !== undefined) break
    }
    return { ...greeting, roundTripMs: connection.roundTrip.minMs() }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return error
  } finally {
    done.abort()
  }
}

/** Compares a process that has responded with what the file and this machine expect. */
export function judgeGreeting(
  { address, id, name: expected, machine }: Peer,
  { name, about, betweenMs: [beforeMs, afterMs], roundTripMs }: Greeting,
  { file }: Pick<PeerDeps, 'file'>,
): Finding {
  const topic = id ?? 'seed'
  if (expected !== undefined && name !== expected) {
    const remedy = `correct the address of ${machine?.name} or its port mapping, and use the same file everywhere`
    return { topic, status: 'failed', text: `${address} leads to ${name}`, remedy }
  }
  const { release = 'unknown', wallMs = afterMs, fileDigest } = about ?? {}
  const offsetMs = wallMs - afterMs + (roundTripMs ?? 0) / 2
  // Only an offset that a slow handshake cannot explain counts.
  const isClockOff = wallMs < beforeMs - CLOCK_OFFSET_MS_MAX || wallMs > afterMs + CLOCK_OFFSET_MS_MAX
  const problems = [
    isClockOff && { text: 'the clocks differ', remedy: 'run NTP on both machines' },
    // Sources do not know whether they have been changed.
    release.replace('.dirty', '') !== ownBuild().replace('.dirty', '') && {
      text: `this is release ${ownBuild()}`,
      remedy: 'finish the upgrade (docs/operations/upgrade.md)',
    },
    // Without machines, an orchestrator may give each role a file of its own.
    id !== undefined &&
      fileDigest !== undefined &&
      fileDigest !== digestOfFile(file.path) && {
        text: 'its cluster file differs from this one',
        remedy: 'copy the current file to every machine, and send SIGHUP to drover run',
      },
  ].filter((problem) => problem !== false)
  const facts = [
    `${id === undefined ? name : 'running'} at ${address}`,
    `release ${release}`,
    ...(roundTripMs === undefined ? [] : [`round trip ${formatMs(roundTripMs)}`]),
    `clock ${offsetMs <= -50 ? '-' : '+'}${(Math.abs(offsetMs) / 1_000).toFixed(1)}s`,
  ]
  const text = [facts.join(', '), ...problems.map((problem) => problem.text)].join('; ')
  if (problems.length === 0) return { topic, status: 'ok', text }
  return { topic, status: 'limited', text, remedy: problems.map(({ remedy }) => remedy).join('; ') }
}

/** Returns true if a process has opened its port, but does not offer the service at the moment. */
export function isStarting({ code, detail }: Fault): boolean {
  return code === 'net/unreachable' && detail['stage'] === 'handshake'
}

async function explainFailure({ address, id, machine }: Peer, fault: Fault): Promise<PeerFinding> {
  const { code, message } = fault
  const found = (status: Finding['status'], text: string, remedy?: string): Finding => ({
    topic: id ?? 'seed',
    status,
    text,
    remedy,
  })
  const rejection = message.includes(address) ? message : `${address}: ${message}`
  const sameFiles = 'give every machine the same secret and tls folder, from one run of drover init'
  const isUnreachable = fault.detail['stage'] === 'connect'
  const server = isUnreachable ? undefined : await identifyServer(address)
  if (server === 'http')
    return found('failed', `${address} is an HTTP port`, 'correct the address or the port mapping')
  if (/^handshake\/(secret|tls)$/.test(code)) return found('failed', rejection, sameFiles)
  if (code.startsWith('handshake/')) return found('failed', rejection)
  if (errnoOf(fault) === 'ECONNREFUSED')
    return found('unknown', `not started yet: ${address} refuses connections`)
  if (isStarting(fault)) return found('unknown', `starting or stopping at ${address}`)
  // Under an orchestrator, a name may exist only while its process does.
  if (DNS_ERRNO.test(errnoOf(fault)))
    return found(machine ? 'failed' : 'unknown', message, dnsRemedy(message))
  if (code === 'net/timeout' || isUnreachable)
    return {
      ...found(
        'unknown',
        message,
        `if that machine is up, open port ${splitAddress(address)?.port} in the firewall`,
      ),
      code: SILENT,
    }
  // The connection was accepted and closed. Docker's proxy does that for a port on which nothing listens.
  return server === 'internal'
    ? found('failed', rejection, sameFiles)
    : found('unknown', `not started yet: ${address} closes connections, as a proxy would`)
}

/** Finds out, without credentials, what listens at an address. Returns undefined if that is unknown. */
export async function identifyServer(address: string): Promise<'internal' | 'http' | undefined> {
  const port = await identifyPort(parseSocketAddress(address), { tryTls: false })
  return port && (port.kind !== undefined && PORTS[port.kind].flags[0] === 'listen' ? 'internal' : 'http')
}
