/**
 * Serves this process's *report* at its internal port (cluster/status/reports/). A report describes the
 * process's conditions, load and connections, and the cluster's status is built from the reports of all
 * members.
 */
import { resolve } from 'node:path'
import { describeSelf } from '#service/runtime/about.ts'
import { ownBuild } from '#service/runtime/release.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import { collectReports } from '#cluster/status/reports/collect.ts'
import {
  type MemberAddress,
  type MemberReport,
  MEMBERS_MAX,
  OCCASIONAL_SERVICES,
  type PeerReport,
  type ReportPart,
  REPORTING_ROLES,
} from '#cluster/status/reports/member-report.ts'
import { DiskGrowth } from '#cluster/status/reports/disk-growth.ts'
import { RecentLoad } from '#cluster/status/reports/recent-load.ts'
import { createReportRequester, createReportServer } from '#cluster/status/reports/service.ts'
import { splitThread } from '#base/io/net/transport.ts'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { floorOf, type FloorOptions } from '#base/io/storage/disk-floor.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import type { PeerStatus } from '#cluster/net/peers.ts'
import { STATUS_VERSIONS } from '#cluster/net/versions.ts'
import { countersOf } from '#cluster/status/model/traffic.ts'
import { standardSnapshot } from '#base/telemetry/node/prometheus.ts'
import { type MetricsSnapshot, samplesOf } from '#base/telemetry/metrics/meter-registry.ts'
import { waitForTick } from '#base/io/ticks.ts'

/** The interval at which the load and the gauges of this file are updated. */
const MEASURE_EVERY_MS = 2_000
/**
 * The age at which a failure to reach a peer is no longer reported. A peer that has not been dialled for this
 * long is no longer needed.
 */
const FAILURE_MAX_AGE_MS = 8_000
/**
 * Pause between two collections of all members' reports for HTTP callers. Each collection costs a handshake
 * with every member.
 */
const COLLECT_PAUSE_MS = 250

type DataDirectory = FloorOptions & { readonly dataPath: string }

/**
 * Serves the report, and keeps the metrics of unreachable peers and of the disk current, until the runtime's scope closes.
 *
 * @returns a function that collects the reports of the whole cluster as JSON. Concurrent calls share one collection
 */
export async function serveReports(
  port: ProcessPort,
  {
    name,
    role,
    describe,
    cluster,
    disk,
  }: Pick<MemberReport, 'name' | 'role'> & {
    readonly disk?: DataDirectory
    readonly describe?: ReportPart
    readonly cluster?: { readonly file: { readonly path: string } } | undefined
  },
  runtime: Runtime,
): Promise<() => Promise<string>> {
  const { clock, random, transport, log, meter, secret, scope } = runtime

  port.reportParts.push(() => ({ ...describe?.(), peers: runtime.peers.list() }))
  const report = (): MemberReport => mergeReportParts(port, { name, role, disk }, clock)

  // The report that other members receive also has the figures that are derived from the metrics.
  const release = ownBuild()
  const readMetrics = (): MetricsSnapshot => [...standardSnapshot(), ...meter.snapshotAll()]
  const load = new RecentLoad(readMetrics)
  const growth = new DiskGrowth()
  const fullReport = (): MemberReport => {
    const metrics = readMetrics()
    return {
      release,
      counters: countersOf(metrics),
      load: load.report(metrics, clock.nowMs()),
      diskBytesPerDay: growth.bytesPerDay(),
      wallMs: clock.wallMs(),
      failingJobs: failingJobsIn(metrics),
      ...report(),
    }
  }

  const listener = await listenForServices(
    port,
    {
      name,
      services: { status: { versions: STATUS_VERSIONS, secret } },
      about: describeSelf(cluster?.file.path),
    },
    { clock, random, transport, logger: log, take: createReportServer(fullReport, runtime) },
  )
  scope.defer(() => listener.close())

  const sample = (nowMs: number): void => {
    load.tick(nowMs)
    if (disk) growth.tick(nowMs, () => countersOf(readMetrics()).diskBytes)
  }
  monitorHealth({ report, sample, disk }, runtime)
  return createCollector(fullReport, runtime)
}

/** Builds this process's report from the parts that its components have registered at the port. */
function mergeReportParts(
  port: ProcessPort,
  { name, role, disk }: Pick<MemberReport, 'name' | 'role'> & { readonly disk: DataDirectory | undefined },
  clock: Runtime['clock'],
): MemberReport {
  const parts = port.reportParts.map((part) => part())
  const members = parts.flatMap((part) => part.members ?? []).slice(0, MEMBERS_MAX)
  const rows = parts.flatMap(({ peers = [] }) => peers)

  return {
    ...parts.reduce((all, part) => ({ ...all, ...part })),
    name,
    role,
    address: port.address,
    conditions: parts.flatMap(({ conditions = [] }) => conditions),
    members,
    lowDisk: disk && findLowDisk(disk),
    peers: describePeers(rows.map(identifyIn(members)), clock.wallMs()),
  }
}

interface HealthSources {
  readonly report: () => MemberReport
  /** Takes the samples that are due of the load and of the disk's growth. */
  readonly sample: (nowMs: number) => void
  readonly disk: DataDirectory | undefined
}

/** Samples the load, and updates the gauges of unreachable peers, free disk space and damage, until the scope closes. */
function monitorHealth({ report, sample, disk }: HealthSources, { clock, meter, scope }: Runtime): void {
  const unreachable = meter.gauge(
    'drover_peers_unreachable',
    'Peers that this process cannot reach, by their role. Kafka brokers count as feed, and members of etcd as control.',
    { role: ['master', 'replica', 'gateway', 'feed', 'control'] },
  )
  const spare =
    disk &&
    meter.gauge(
      'drover_datadir_spare_bytes',
      'Free disk space above the floor: negative while less than --min-free-disk is free.',
    )
  const damaged = meter.gauge(
    'drover_datadir_damaged',
    'Damaged feed or control store: 1 while this process has found damage in their files.',
  )

  scope.spawn('count unreachable peers', async (signal) => {
    for (;;) {
      sample(clock.nowMs())
      if (disk) spare?.set(freeDiskBytes(disk.dataPath) - disk.freeDiskBytesMin)

      const { peers, damage } = report()
      damaged.set(damage === undefined ? 0 : 1)

      // Count only the failed connections that this process dials, and that the cluster needs all the time.
      const failed = peers.filter(
        ({ address, service, isConnected }) =>
          address !== undefined && !isConnected && !OCCASIONAL_SERVICES.includes(service),
      )
      for (const role of REPORTING_ROLES)
        unreachable.set(failed.filter((peer) => peer.role === role).length, { role })

      await waitForTick(clock, MEASURE_EVERY_MS, signal)
    }
  })
}

/** Returns a function that collects the reports of the whole cluster as JSON. Concurrent calls share one collection. */
function createCollector(ownReport: () => MemberReport, runtime: Runtime): () => Promise<string> {
  const { clock, scope } = runtime
  const request = createReportRequester(runtime)
  let collecting: Promise<string> | undefined
  let nextMs = 0

  const collect = async (): Promise<string> => {
    await clock.sleep(Math.max(0, nextMs - clock.nowMs()))
    const reports = await collectReports(
      { seeds: [], own: ownReport() },
      { request, clock, signal: scope.signal },
    )

    nextMs = clock.nowMs() + COLLECT_PAUSE_MS
    collecting = undefined
    return JSON.stringify(reports)
  }

  return () => {
    collecting ??= collect()
    return collecting
  }
}

/**
 * Lists the background jobs that keep failing.
 */
function failingJobsIn(metrics: MetricsSnapshot): string[] {
  const samples = metrics.filter(({ name }) => name === 'drover_job_failing').flatMap(samplesOf)
  const failing = samples.filter(({ value }) => value > 0)
  return [...new Set(failing.map(({ labels }) => String(labels['task'])))]
}

/**
 * Describes the shortage if the disk has less than `--min-free-disk` free, and otherwise returns undefined.
 * `isFull` means that it is also below the lower limit at which new blocks are no longer written.
 */
function findLowDisk(disk: DataDirectory): MemberReport['lowDisk'] {
  const freeBytes = freeDiskBytes(disk.dataPath)
  if (freeBytes >= disk.freeDiskBytesMin) return undefined
  return { path: resolve(disk.dataPath), freeBytes, isFull: freeBytes < floorOf('blocks', disk) }
}

/**
 * Returns a function that gives a gossip connection the name and role of its member, because gossip
 * identifies a peer only by its address. Such a connection shows that the member is up, even if its address
 * cannot be dialled.
 */
function identifyIn(members: readonly MemberAddress[]): (row: PeerStatus) => PeerStatus {
  const byAddress = new Map(members.map((member) => [member.address, member]))
  return (row) => {
    const member = row.service === 'gossip' ? byAddress.get(row.name ?? '') : undefined
    return member === undefined ? row : { ...row, role: member.role, name: member.name }
  }
}

/**
 * Converts the rows of the peer table, this process's list of its connections, into one entry for each peer
 * and service. A peer that has a row for each of its threads counts as connected if any of them is connected.
 * Inbound connections that have closed, and old failures, are left out.
 */
function describePeers(rows: readonly PeerStatus[], nowMs: number): PeerReport[] {
  const peers = new Map<string, PeerReport>()

  for (const row of rows) {
    const { service, direction, name, state, sinceMs, roundTripMs, lastErrorMs = 0 } = row
    const role = REPORTING_ROLES.find((each) => each === row.role)
    const isConnected = state === 'connected'
    const isOldFailure = state === 'unreachable' && nowMs - lastErrorMs > FAILURE_MAX_AGE_MS
    if (role === undefined || isOldFailure || (direction === 'inbound' && !isConnected)) continue

    const address = direction === 'outbound' ? splitThread(row.address).address : undefined
    const key = `${service} ${address ?? name}`
    if (peers.get(key)?.isConnected) continue

    const forMs = Math.max(0, Math.round(nowMs - sinceMs))
    peers.set(key, { service, role, name, address, isConnected, forMs, roundTripMs, error: errorOf(row) })
  }

  return [...peers.values()].slice(0, MEMBERS_MAX)
}

/** Returns why a peer is unavailable, or undefined if it is connected. */
function errorOf({ state, lastError }: PeerStatus): string | undefined {
  if (state === 'connected') return undefined
  if (state === 'silent') return 'it is connected, but does not respond'
  return lastError
}
