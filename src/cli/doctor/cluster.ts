/**
 * Checks a cluster file from one machine (docs/production/three-machines.md#2-check-each-machine). All checks run at once, so that dropped
 * packets cost a few seconds in all. Each resolves only the options that it needs, so one mistake does not hide the rest.
 */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { ROLES } from '#service/cluster-file/layout.ts'
import { type ClusterContext, requireMachine } from '#service/cluster-file/machine.ts'
import { clusterOptions, repositoryOptions } from '#service/cluster-file/processes.ts'
import { isOneHost, optionsIn } from '#service/cluster-file/topology.ts'
import { withoutOverridden } from '#service/cluster-file/overrides.ts'
import { environmentName, resolveOptions } from '#service/options/parse.ts'
import { resolveSecret, secretOptions } from '#service/runtime/credentials/secret.ts'
import { tlsOptions, transportFor } from '#service/runtime/credentials/tls.ts'
import { gossipOptions } from '#cluster/gossip/options.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import type { Finding } from '#master/profile/findings.ts'
import { checkCertificates } from './certificates.ts'
import { checkMachineResources } from './machine.ts'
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
  const environment = process.env
  const shared = withoutOverridden(
    { ...clusterOptions(file), ...repositoryOptions(file) },
    (flag) => environment[environmentName(flag)],
  )
  const valuesOf: ValuesOf = <T extends OptionTable>(table: T): OptionValues<T> =>
    resolveOptions(table, { args: [], environment, file: shared }).values
  // A file without machines does not say what runs here, but the Helm chart does.
  const component = environment['POD_COMPONENT']
  const roles: readonly string[] =
    machine?.processes.map(({ role }) => role) ?? (component ? [component] : ROLES)
  const usesFeed = roles.some((role) => !['gateway', 'dashboard', 'control'].includes(role))
  // Loading the Kafka library blocks this thread for most of a second, which would distort the round trips.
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

/** Says what the cluster does not survive. */
function describeFile(file: ClusterFile): Finding[] {
  const { path, machines, feed, control, warnings } = file
  const voters =
    optionsIn(file.document, 'control')['members']?.text.split(',').length ??
    machines.filter(({ roles }) => roles.includes('gateway')).length
  const findings: (Finding | false)[] = [
    { topic: 'file', status: 'ok', text: `${path} is valid` },
    ...warnings.map((text) => ({ topic: 'file', status: 'limited', text }) as const),
    feed.kind === 'embedded' &&
      (machines.length < 2 || isOneHost(machines)) && {
        topic: 'feed',
        status: machines.length > 0 ? 'ok' : 'limited',
        text: 'The feed is embedded. While its host is down, replicas get no new blocks, and if its disk is lost, every replica must copy the state again. Kafka avoids both.',
      },
    control.kind === 'built-in' &&
      voters >= 3 && {
        topic: 'control',
        status: 'ok',
        text: 'The built-in store has three voters among the gateways, and survives the loss of one. While two are down, the other gateways serve only finalized blocks and transactions.',
      },
  ]
  return findings.filter((finding) => finding !== false)
}

async function checkProcesses({ file, machine }: ClusterContext, valuesOf: ValuesOf): Promise<Finding[]> {
  const values = valuesOf({ ...secretOptions, ...tlsOptions, join: gossipOptions.join })
  const deps: PeerDeps = { file, secret: resolveSecret(values), transport: transportFor(values) }
  const seeds = file.machines.length === 0 ? values.join : []
  const checks = [
    ...seeds.map((address) => attempt('seed', async () => [await checkPeer({ address }, deps)])),
    ...file.machines.flatMap((one) =>
      one.processes.flatMap(({ address, ...process }) => {
        if (address === undefined) return []
        const id = process.options['id']?.text ?? ''
        const name = process.role === 'feed' || process.role === 'dashboard' ? process.role : id
        const peer = { address, id, name, machine: one }
        return attempt(peer.id, async () =>
          one.address === machine?.address
            ? checkOwnProcess({ address, ...process }, peer, deps)
            : [await checkPeer(peer, deps)],
        )
      }),
    ),
  ]
  const findings = (await Promise.all(checks)).flat()
  const own = machine?.processes.map(({ options }) => options['id']?.text) ?? []
  return [...suspectOwnNetwork(findings.filter(({ topic }) => !own.includes(topic))), ...findings]
}
