/**
 * Starts a member of Drover's own control store, which is a Raft cluster. A member is either standalone, in
 * the process of `drover control serve`, or embedded in a gateway.
 */
import { randomUUID } from 'node:crypto'
import { flushCompileCache } from 'node:module'
import { createRuntime, type Runtime } from '#service/runtime/runtime.ts'
import { controlLimits } from '#cluster/control/client/limits.ts'
import { urlOf } from '#base/lib/url-format.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import {
  createBufferSweeper,
  createHeapMemory,
  createProcessMemory,
  joinMemories,
} from '#base/io/node/memory/memory.ts'
import { startMemoryGuard } from '#base/io/memory-guard.ts'
import { isLocal } from '#base/io/net/transport.ts'
import type { OptionValues } from '#base/lib/options.ts'
import { type RunningMember, startControlMember } from '#cluster/control/server/control.ts'
import { controlMemberLimits } from '#cluster/control/server/limits.ts'
import { createControlMetrics } from '#cluster/control/server/metrics.ts'
import type { embeddedMemberOptions } from '#cluster/control/server/options.ts'
import { createControlHttp } from '#cluster/control/server/api/http.ts'
import type { DiskDeps } from '#cluster/control/server/disk/metadata-file.ts'
import { defaultSettings, type MemberSettings } from '#cluster/control/server/settings.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { ListenOptions } from '#cluster/net/options.ts'
import { controlOptionError, loadControlToken } from '#service/options/roles/control.ts'
import { DamageMonitor } from '#service/damage.ts'
import {
  type BootstrapDeps,
  type Candidate,
  canRejoin,
  drawMemberId,
} from '#cluster/control/client/bootstrap.ts'
import { ConnectionPool } from '#cluster/control/client/connections.ts'
import type { Topology } from '#cluster/control/client/requests.ts'
import { resetDataDir } from '#cluster/control/server/disk/data-dir.ts'

/** The options of a member. `controlId` is set only for a member that has a process of its own. */
export type MemberValues = Parameters<typeof createRuntime>[1] &
  ListenOptions &
  OptionValues<typeof embeddedMemberOptions> & {
    readonly memoryMaxBytes?: number | undefined
    readonly controlId?: number | undefined
  }

/** Timeout of a request that queries or changes the membership. */
const REQUEST_TIMEOUT_MS = 3_000

/** The parts of a member's start that differ between an embedded member and a standalone one. */
interface Startup {
  /** Returns a member's id and the members with which an empty directory starts. The directory is locked by then. */
  identify(deps: DiskDeps): Promise<Pick<MemberSettings, 'id' | 'initialMembers'>>
  /** The address under which the store knows this member, and the addresses of all members. */
  readonly candidate: Candidate
  /**
   * Connections to the other members. If those have a quorum, a member with damaged files discards the files
   * and rejoins.
   */
  readonly bootstrap: BootstrapDeps
  /** Called whenever the start is delayed by damaged files. */
  onDamage?(): void
}

/**
 * Validates the member's options and creates its runtime. After `start`, the member runs until the runtime's
 * scope closes.
 *
 * @throws Fault options/control, options/secret
 */
export function prepareMember(values: MemberValues): {
  runtime: Runtime
  start(
    listen: ProcessPort,
    startup: Startup,
  ): Promise<{ id: number; address: string; url: string | undefined }>
} {
  flushCompileCache() // this module was loaded lazily, so its compiled code is not in the cache yet
  const runtime = createRuntime('control', {
    ...values,
    httpConnectionsMax: controlMemberLimits.controlConnectionsMax.value,
  })
  const { scope, secret, log, meter } = runtime

  const { controlDataPath: dataPath, controlHost: host, controlPort: port } = values
  if (dataPath === undefined) throw controlOptionError('a control store member requires --control-datadir')
  const token = readControlToken(values, runtime)

  const start = async (listen: ProcessPort, { identify, candidate, bootstrap, onDamage }: Startup) => {
    const disk = createDisk(dataPath, floorOf('controlStore'))
    scope.defer(lockDirectory(dataPath, { code: 'control/locked', what: 'control store' }))

    const memory = joinMemories(createHeapMemory(), createProcessMemory({ maxBytes: values.memoryMaxBytes }))
    const { isLowOnMemory: isShortOfMemory } = startMemoryGuard({ ...runtime, memory }, scope)
    const deps = { ...runtime, disk, checksum, isShortOfMemory, afterPoll: setImmediate }

    const open = async () =>
      startControlMember({ ...defaultSettings, ...(await identify(deps)), listen, secret }, deps)

    /** Discards the damaged files if the other members have all the data. Returns true if it has done so. */
    const repair = async (): Promise<boolean> => {
      onDamage?.()
      const isStandalone = values.controlId !== undefined
      const isSafe = await canRejoin({ ...candidate, isStandalone }, bootstrap)
      if (!isSafe || scope.signal.aborted) return false

      log.warn('discarding the damaged files, and rejoining the control store as a new member')
      await resetDataDir({ id: drawMemberId(runtime.random), replaces: values.controlId }, deps)
      return true
    }

    const monitor = new DamageMonitor(dataPath, listen, runtime)
    const running = await monitor.open(open, repair)
    scope.defer(() => running.close())
    scope.spawn('run the control store member', () => running.failed)

    const { driver, address } = running
    const { id } = driver.member.settings

    // Verify the member's files in the background, and repair any damage.
    monitor.scrub({ verify: driver.member.dataDir.verify, repair: () => driver.persistence.repair() })
    listen.reportParts.push(() =>
      scope.signal.aborted ? {} : { control: describeStore(running), peers: runtime.peers.list() },
    )

    // Serve the HTTP API if `--control-port` is set.
    const { gate, handle } = createControlHttp(driver, {
      token,
      onRequestBytes: createBufferSweeper(),
      metrics: createControlMetrics(driver.member, meter),
    })
    let url: string | undefined
    if (port !== undefined) {
      const bodyBytesMax = controlLimits.controlRequestBytesMax.value
      url = urlOf(await runtime.listen({ kind: 'control-http', host, port, gate, bodyBytesMax }, handle))
    }

    log.info('control store member started', { id, address, url })
    if (driver.member.raft.log.lastIndex === 0)
      log.info('control store member is waiting to be added to a store', { id })
    return { id, address, url }
  }

  return { runtime, start }
}

/** Returns the addresses of the store's leader and voters as this member knows them, for the process's report. */
function describeStore({ driver, address }: RunningMember) {
  const { raft, store } = driver.member
  const leader = raft.role.kind === 'leader' ? address : (driver.peers.addressOf(raft.leader) ?? null)
  const members = raft.membership.voters.flatMap((voter) => store.addresses.get(voter) ?? [])
  return { leader, members }
}

/** Creates the connections over which a member queries and changes the membership. They close with the runtime's scope. */
export function connectToMembers(name: string, port: ProcessPort, runtime: Runtime): BootstrapDeps {
  const { log, clock, random, secret, transport, scope } = runtime
  const pool = new ConnectionPool(() => ({ role: 'operator', name, secret }), { transport, clock, random })
  scope.defer(() => pool.close())

  const ask: BootstrapDeps['ask'] = (address, request) => {
    // Dial this process at its local address, because behind a port mapping the advertised one may be unreachable.
    const target = address === port.address ? port.localAddress : address
    return pool.request(target, request, REQUEST_TIMEOUT_MS) as Promise<Topology>
  }
  return { clock, log, ask }
}

/**
 * Reads the token of the HTTP API. It may be omitted only on loopback, in a cluster without a secret. The port then
 * serves only health checks and metrics, because its token is one that nobody knows.
 *
 * @throws Fault options/control, options/secret
 */
function readControlToken(
  { controlTokenPath, controlHost, controlPort }: MemberValues,
  { secret, isSecretLocal }: Pick<Runtime, 'secret' | 'isSecretLocal'>,
): string | undefined {
  const token = loadControlToken(controlTokenPath, secret)
  if (token !== undefined || controlPort === undefined) return token

  if (!isSecretLocal || !isLocal(`${controlHost}:${controlPort}`))
    throw controlOptionError('--control-port requires a token for its API: add --control-token-file')
  return randomUUID()
}
