/**
 * Checks another process of the cluster, by connecting to its internal port as if to request its status. The
 * handshake tests the credentials, and reveals the process's name, release, clock and cluster file.
 *
 * A process that has not started is reported as `unknown`, because machines start in any order. A process
 * that runs but rejects this machine is reported as `failed`.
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

/**
 * How long to wait for a measurement of the round trip, which the connection takes with each of its
 * heartbeats. It covers two heartbeats, because the first directly follows the handshake, whose work inflates
 * its round trip.
 */
const MEASURE_MS = 600
/** How often that wait is repeated, because a busy member may respond to its first heartbeat late. */
const MEASURE_WAITS_MAX = 5
/** The delay before a connection that was reset is tried again. */
const RESET_PAUSE_MS = 1_000
/**
 * The largest difference between two clocks that is not reported. Consistency does not depend on clocks, but
 * the age of the head and the schedule of snapshots do.
 */
const CLOCK_OFFSET_MS_MAX = 2_000

/** The code of a finding on a peer that did not respond at all, not even by refusing the connection. */
const NO_RESPONSE: FaultCode = 'net/unreachable'

type PeerFinding = Finding & { readonly code?: FaultCode }

/**
 * A process to check. If the cluster file lists no machines, it is a *seed*: an address in `--join`, of which
 * nothing else is known.
 */
export interface Peer {
  readonly address: string
  readonly id?: string
  /**
   * The name that the process should send in its handshake. For the feed host and the dashboard, it is their
   * role.
   */
  readonly name?: string
  readonly machine?: Machine
}

export interface PeerDeps {
  readonly file: Pick<ClusterFile, 'path'>
  readonly secret: string | undefined
  readonly transport: Transport
}

/** The result of a successful handshake. */
export interface Greeting {
  readonly name: string
  readonly about: About | undefined
  /**
   * This machine's wall clock before and after the handshake. The peer read its own clock between these
   * times.
   */
  readonly betweenMs: readonly [number, number]
  readonly roundTripMs: number | undefined
}

/** Returns the finding about a process on another machine. */
export async function checkPeer(peer: Peer, deps: PeerDeps): Promise<PeerFinding> {
  const { address, id = 'seed', machine } = peer
  const host = splitAddress(address)?.host ?? ''
  const [isLoopbackHere, outcome] = await Promise.all([
    machine !== undefined && !isLoopback(machine) && resolvesToLoopback(host),
    repeatHandshakeAfterReset(address, deps),
  ])

  if (isLoopbackHere) {
    const text = `${host} resolves to a loopback address here, but it is another machine`
    return { topic: id, status: 'failed', text, remedy: 'correct /etc/hosts or DNS' }
  }
  return outcome instanceof Fault ? explainFailure(peer, outcome) : handshakeFindings(peer, outcome, deps)
}

/**
 * Returns a finding about this machine's own network if there are at least two processes on other machines
 * and none of them has responded, not even by refusing the connection.
 */
export function suspectOwnNetwork(others: readonly PeerFinding[]): Finding[] {
  if (others.length < 2 || others.some(({ code }) => code !== NO_RESPONSE)) return []

  const remedy = "check this machine's own network and firewall first"
  return [{ topic: 'network', status: 'limited', text: 'this machine reaches no other machine', remedy }]
}

/**
 * Performs the handshake, and retries once if the connection is reset. A `drover doctor` on the other machine
 * causes one reset, because it briefly listens on that machine's ports, whereas a firewall resets every
 * connection.
 */
async function repeatHandshakeAfterReset(address: string, deps: PeerDeps): Promise<Greeting | Fault> {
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

    // Wait until a heartbeat has measured the round trip.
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
export function handshakeFindings(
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
  const problems: { text: string; remedy: string }[] = []

  // Compare the peer's clock with both ends of the handshake, so that a slow handshake does not count as an offset.
  const isClockOff = wallMs < beforeMs - CLOCK_OFFSET_MS_MAX || wallMs > afterMs + CLOCK_OFFSET_MS_MAX
  if (isClockOff) problems.push({ text: 'the clocks differ', remedy: 'run NTP on both machines' })

  // Ignore the suffix `.dirty`, because a process that runs from sources cannot detect uncommitted changes.
  if (release.replace('.dirty', '') !== ownBuild().replace('.dirty', ''))
    problems.push({
      text: `this is release ${ownBuild()}`,
      remedy: 'run one release everywhere (docs/operations/upgrade.md)',
    })

  // Do not compare the cluster file with that of a seed, because an orchestrator may give each role its own file.
  const isSeed = id === undefined
  if (!isSeed && fileDigest !== undefined && fileDigest !== digestOfFile(file.path))
    problems.push({
      text: 'its cluster file differs from this one',
      remedy: 'copy the current file to every machine, and send SIGHUP to drover run',
    })

  const offsetMs = wallMs - afterMs + (roundTripMs ?? 0) / 2
  const sign = offsetMs <= -50 ? '-' : '+' // avoids "-0.0s"
  const facts = [`${isSeed ? name : 'running'} at ${address}`, `release ${release}`]
  if (roundTripMs !== undefined) facts.push(`round trip ${formatMs(roundTripMs)}`)
  facts.push(`clock ${sign}${(Math.abs(offsetMs) / 1_000).toFixed(1)}s`)

  const text = [facts.join(', '), ...problems.map((problem) => problem.text)].join('; ')
  if (problems.length === 0) return { topic, status: 'ok', text }
  return { topic, status: 'limited', text, remedy: problems.map(({ remedy }) => remedy).join('; ') }
}

/**
 * Returns true if a process has opened its port, but does not serve its status at the moment, because it is
 * starting or stopping.
 */
export function isStarting({ code, detail }: Fault): boolean {
  return code === 'net/unreachable' && detail['stage'] === 'handshake'
}

/** Returns the finding on a process whose handshake has failed, with the most likely cause. */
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

  // A wrong port and rejected credentials are mistakes in the configuration.
  const isUnreachable = fault.detail['stage'] === 'connect'
  const server = isUnreachable ? undefined : await identifyServer(address)
  if (server === 'http')
    return found('failed', `${address} is an HTTP port`, 'correct the address or the port mapping')
  if (/^handshake\/(secret|tls)$/.test(code)) return found('failed', rejection, sameFiles)
  if (code.startsWith('handshake/')) return found('failed', rejection)

  // The process may only be down, or not ready yet.
  if (errnoOf(fault) === 'ECONNREFUSED')
    return found('unknown', `not started yet: ${address} refuses connections`)
  if (isStarting(fault)) return found('unknown', `starting or stopping at ${address}`)

  // A host name that does not resolve is no failure for a seed, because under an orchestrator the name may exist only
  // while its process runs.
  if (DNS_ERRNO.test(errnoOf(fault)))
    return found(machine ? 'failed' : 'unknown', message, dnsRemedy(message))

  if (code === 'net/timeout' || isUnreachable)
    return {
      ...found(
        'unknown',
        message,
        `if that machine is up, open port ${splitAddress(address)?.port} in the firewall`,
      ),
      code: NO_RESPONSE,
    }

  // The connection was accepted and then closed. A Drover process does that if the credentials do not match, and
  // Docker's proxy does it for a port on which nothing listens.
  return server === 'internal'
    ? found('failed', rejection, sameFiles)
    : found('unknown', `not started yet: ${address} closes connections, as a proxy would`)
}

/**
 * Finds out, without credentials, whether an address is the internal port of a Drover process or an HTTP
 * port. Returns undefined if that is unknown.
 */
export async function identifyServer(address: string): Promise<'internal' | 'http' | undefined> {
  const port = await identifyPort(parseSocketAddress(address), { tryTls: false })
  if (port === undefined) return undefined

  // Recognise the internal port by the option that sets it, `--listen`.
  const isInternal = port.kind !== undefined && PORTS[port.kind].flags[0] === 'listen'
  return isInternal ? 'internal' : 'http'
}
