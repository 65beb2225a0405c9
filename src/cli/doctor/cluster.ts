/**
 * Checks a cluster file from one machine (docs/production/three-machines.md#2-check-each-machine). All checks
 * run concurrently, so that a firewall which drops packets delays the result by only one timeout. Each check
 * resolves only the options that it needs, so that one invalid option does not hide the other findings.
 */
import type { ClusterFile, Machine } from '#service/cluster-file/cluster-file.ts'
import { ROLES } from '#service/cluster-file/layout.ts'
import { type ClusterContext, requireMachine } from '#service/cluster-file/machine.ts'
import { clusterOptions, type Process, repositoryOptions } from '#service/cluster-file/processes.ts'
import { isOneHost, optionsIn } from '#service/cluster-file/topology.ts'
import { withoutOverridden } from '#service/cluster-file/overrides.ts'
import { obtainReports } from '#service/dashboard/collect.ts'
import { environmentName, resolveOptions } from '#service/options/parse.ts'
import { resolveSecret, secretOptions } from '#service/runtime/credentials/secret.ts'
import { tlsOptions, transportFor } from '#service/runtime/credentials/tls.ts'
import { gossipOptions } from '#cluster/gossip/options.ts'
import { statusFromReports } from '#cluster/status/model/view-model.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import type { Finding } from '#master/profile/findings.ts'
import { checkCertificates } from './certificates.ts'
import { checkMachineResources } from './machine.ts'
import type { Traffic } from './moving-calls.ts'
import { checkPeer, type PeerDeps, suspectOwnNetwork } from './peers.ts'
import { checkOwnProcess } from './ports.ts'
import { attempt } from './report.ts'
import { checkBrokers, checkControlStore, checkSnapshots, type ValuesOf } from './services.ts'

/** Returns the findings about the file, this machine, the node and services that its roles use, and the other processes. */
export async function checkCluster(
  cluster: ClusterContext,
  checkNode: () => Promise<readonly Finding[]>,
): Promise<Finding[]> {
  const { file, machine } = cluster
  const valuesOf = valuesIn(file)

  const roles = rolesOf(machine)
  const usesFeed = roles.some((role) => !['gateway', 'dashboard', 'control'].includes(role))

  // Load the Kafka library before the checks start. Loading blocks this thread for most of a second, which would
  // distort the round-trip times that they measure.
  if (usesFeed && file.feed.kind === 'kafka') await import('#cluster/feed/kafka/check.ts')

  const groups = await Promise.all([
    attempt('machine', () =>
      file.machines.length === 0 ? [] : checkMachineResources(requireMachine(cluster), file),
    ),
    attempt('tls', () => checkCertificates(valuesOf(tlsOptions), file, Date.now())),
    roles.includes('master') ? checkNode() : [],
    attempt('feed', () => (usesFeed ? checkBrokers(file, valuesOf) : [])),
    attempt('control', () => (roles.includes('gateway') ? checkControlStore(file, valuesOf) : [])),
    attempt('snapshots', () => (usesFeed ? checkSnapshots(machine, valuesOf) : [])),
    attempt('peers', () => checkProcesses(cluster, valuesOf)),
  ])
  return [...describeFile(file), ...groups.flat()]
}

/** Returns the merged report of the cluster's gateways, or undefined if none responds. */
export async function fetchTraffic(file: ClusterFile): Promise<Traffic | undefined> {
  try {
    const values = valuesIn(file)({ ...secretOptions, ...tlsOptions, join: gossipOptions.join })
    if (values.join.length === 0) return undefined
    return statusFromReports(await obtainReports({ seeds: values.join, gatewayUrl: '' }, values), Date.now())
      .report
  } catch (error) {
    if (faultCode(error) === undefined) throw error
    return undefined // `checkProcesses` reports the cause
  }
}

/** Returns the function that resolves options from the environment and the file. */
function valuesIn(file: ClusterFile): ValuesOf {
  const environment = process.env
  const shared = withoutOverridden(
    { ...clusterOptions(file), ...repositoryOptions(file) },
    (flag) => environment[environmentName(flag)],
  )
  return <T extends OptionTable>(table: T): OptionValues<T> =>
    resolveOptions(table, { args: [], environment, file: shared }).values
}

/**
 * Returns the roles that run on this machine. If the cluster file lists no machines, the role comes from
 * `POD_COMPONENT`, which the Helm chart sets. Without that variable, all roles are assumed.
 */
function rolesOf(machine: Machine | undefined): readonly string[] {
  if (machine !== undefined) return machine.processes.map(({ role }) => role)

  const component = process.env['POD_COMPONENT']
  return component ? [component] : ROLES
}

/** Returns the findings about the file itself: its warnings, and which failures the cluster would not survive. */
function describeFile(file: ClusterFile): Finding[] {
  const { path, machines, feed, control, warnings } = file
  const findings: Finding[] = [{ topic: 'file', status: 'ok', text: `${path} is valid` }]
  for (const text of warnings) findings.push({ topic: 'file', status: 'limited', text })

  if (feed.kind === 'embedded' && (machines.length < 2 || isOneHost(machines)))
    findings.push({
      topic: 'feed',
      status: machines.length > 0 ? 'ok' : 'limited',
      text: 'The feed is embedded. While its host is down, replicas get no new blocks, and if its disk is lost, every replica must copy the state again. Kafka avoids both.',
    })

  const voters =
    optionsIn(file.document, 'control')['members']?.text.split(',').length ??
    machines.filter(({ roles }) => roles.includes('gateway')).length
  if (control.kind === 'built-in' && voters >= 3)
    findings.push({
      topic: 'control',
      status: 'ok',
      text: 'The built-in store has three voters among the gateways, and survives the loss of one. While two are down, the other gateways serve only finalized blocks and transactions.',
    })

  return findings
}

/**
 * Checks every process that has an address for traffic within the cluster. If the file lists no machines, it
 * checks the addresses in `--join` (the gossip seeds) instead.
 */
async function checkProcesses({ file, machine }: ClusterContext, valuesOf: ValuesOf): Promise<Finding[]> {
  const values = valuesOf({ ...secretOptions, ...tlsOptions, join: gossipOptions.join })
  const deps: PeerDeps = { file, secret: resolveSecret(values), transport: transportFor(values) }

  const seeds = file.machines.length === 0 ? values.join : []
  const checks = seeds.map((address) => attempt('seed', async () => [await checkPeer({ address }, deps)]))

  for (const host of file.machines) {
    for (const member of host.processes) {
      const { address } = member
      if (address === undefined) continue

      const peer = { address, id: idOf(member), name: handshakeNameOf(member), machine: host }
      const check = async (): Promise<Finding[]> => {
        if (host.address === machine?.address) return checkOwnProcess(member, peer, deps)
        return [await checkPeer(peer, deps)]
      }
      checks.push(attempt(peer.id, check))
    }
  }

  const findings = (await Promise.all(checks)).flat()
  const ownIds = machine?.processes.map(({ options }) => options['id']?.text) ?? []
  const remoteFindings = findings.filter(({ topic }) => !ownIds.includes(topic))
  return [...suspectOwnNetwork(remoteFindings), ...findings]
}

function idOf({ options }: Process): string {
  return options['id']?.text ?? ''
}

/** Returns the name that a process sends in its handshake. */
function handshakeNameOf(member: Process): string {
  return member.role === 'feed' || member.role === 'dashboard' ? member.role : idOf(member)
}
