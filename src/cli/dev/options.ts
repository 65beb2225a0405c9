/** The options of `drover dev`. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { tmpdir } from 'node:os'
import { localStoreOptions } from '#service/options/roles/master.ts'
import { logOptions } from '#service/runtime/output/logging.ts'
import { defaultFloorBeside } from '#cli/doctor/disk-space.ts'
import { Fault } from '#base/lib/fault.ts'
import { floorOptions } from '#base/io/storage/disk-floor.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import type { ParsedOptions } from '#service/options/parse.ts'
import { masterOptions } from '#master/options.ts'
import { methodListOptions, routeOptions } from '#gateway/forward/options.ts'
import { checkForwardLists } from '#gateway/calls/policy.ts'
import { gatewayOptions } from '#gateway/options.ts'
import { replicaOptions } from '#replica/rpc/options.ts'
import { stateSyncOptions } from '#replica/state-sync/options.ts'
import { parseEnode } from '#ethereum/devp2p/enode.ts'
import { backfillOptions } from '#replica/backfill/options.ts'
import { vhostOptions } from '#base/io/net/ports.ts'
import { corsOptions, parseCorsOrigins } from '#ethereum/rpc/server/cors.ts'
import { rpcSettingsOptions } from '#ethereum/rpc/server/settings.ts'
import { responseSizeOptions } from '#base/io/storage/spools.ts'
import { checkMethodLists } from '#gateway/forward/prefer-node.ts'

/**
 * The options of the roles (master, replica, gateway and dashboard) that `drover dev` takes as flags. It
 * writes each into the cluster file, in the section of every role that has this option. All other options of
 * a role are set by editing that file.
 */
export const roleOptions = {
  trie: {
    ...replicaOptions.trie,
    help: 'Keep state tries on the replicas, so that they serve eth_getProof and eth_simulateV1',
  },
  portableCalls: masterOptions.portableCalls,
  trustRulesAt: masterOptions.trustRulesAt,
  stateSyncEnodes: { ...stateSyncOptions.stateSyncEnodes, group: 'Node' },
  rethDataPath: { ...stateSyncOptions.rethDataPath, group: 'Node' },
  lenientParams: gatewayOptions.lenientParams,
  forwardMethods: { ...routeOptions.forwardMethods, group: 'JSON-RPC' },
  denyMethods: { ...routeOptions.denyMethods, group: 'JSON-RPC' },
  preconfirmations: { ...routeOptions.preconfirmations, group: 'JSON-RPC' },
  idempotentSends: { ...routeOptions.idempotentSends, group: 'JSON-RPC' },
  ...rpcSettingsOptions,
  bodyBytesMax: gatewayOptions.bodyBytesMax,
  requestTimeMaxMs: gatewayOptions.requestTimeMaxMs,
  txSyncTimeoutMs: routeOptions.txSyncTimeoutMs,
  txSyncTimeoutMaxMs: routeOptions.txSyncTimeoutMaxMs,
  ...methodListOptions,
  ...corsOptions,
  ...vhostOptions,
  ...responseSizeOptions,
  horizon: replicaOptions.horizon,
  ...backfillOptions,
  syncDutyCyclePercent: stateSyncOptions.syncDutyCyclePercent,
  freeDiskBytesMin: {
    ...floorOptions.freeDiskBytesMin,
    help: `${floorOptions.freeDiskBytesMin.help}. With anvil or another dev node, the default is 128MiB`,
  },
  localProving: localStoreOptions.localProving,
  ...logOptions,
  logLevel: { ...logOptions.logLevel, default: 'warn' },
} as const satisfies OptionTable

export const devOptions = {
  port: {
    flag: 'port',
    type: 'integer',
    default: '8545',
    min: 1,
    max: 65_535,
    value: 'port',
    help: 'JSON-RPC port: of the gateway, or of a load balancer in front of several. If it is in use, the next free one is used',
  },
  dashboardPort: {
    flag: 'dashboard-port',
    type: 'integer',
    default: '8700',
    min: 1,
    max: 65_535,
    value: 'port',
    help: 'Port of the dashboard. If it is in use, the next free one is used',
  },
  masters: {
    flag: 'masters',
    type: 'integer',
    min: 1,
    max: 8,
    help: 'Number of masters, all following the same node (default: 2, or 1 with --client)',
  },
  replicas: { flag: 'replicas', type: 'integer', default: '2', min: 1, max: 16, help: 'Number of replicas' },
  gateways: {
    flag: 'gateways',
    type: 'integer',
    min: 1,
    max: 8,
    help: 'Number of gateways, which share one head (default: 2, or 1 with --client)',
  },
  blockTimeMs: {
    flag: 'block-time',
    type: 'duration',
    default: '1s',
    min: 50,
    max: 60_000,
    help: 'Block time of anvil',
  },
  dataPath: {
    flag: 'datadir',
    type: 'text',
    value: 'dir',
    help: 'Directory for the cluster file and the data, kept between runs (default: a temporary directory)',
  },
  clientUrl: {
    flag: 'client',
    type: 'text',
    address: 'client',
    secret: 'url',
    value: 'url',
    group: 'Node',
    help: 'Follow this node instead of anvil: ipc:PATH, ws:// or http://',
  },
  chain: masterOptions.chain,
  genesisPath: {
    flag: 'genesis',
    type: 'text',
    value: 'file',
    group: 'Node',
    help: "geth-format genesis file, to execute the node's chain from block 0. Without it, the cluster starts at a recent block",
  },
  state: {
    ...stateSyncOptions.stateMode,
    choices: ['sync', 'on-demand'],
    default: 'sync',
    group: 'Node',
    help: "How replicas get the node's state: sync downloads all of it in the background; on-demand fetches only what callers read",
  },
  json: {
    flag: 'json',
    type: 'switch',
    help: 'Print only one line of JSON, with the path of the cluster file, the JSON-RPC URL and those of the gateways, replicas and dashboard, once they all respond',
  },
  ...roleOptions,
} as const satisfies OptionTable

export type DevOptions = OptionValues<typeof devOptions> & {
  readonly masters: number
  readonly gateways: number
  /** The names of the options that are set, and not left to each role's default. */
  readonly given: readonly string[]
}

/** Checks the options against each other, and fills in the defaults that depend on others. @throws Fault options/invalid */
export function completeOptions({ values, origins }: ParsedOptions<typeof devOptions>): DevOptions {
  checkForwardLists(values)
  checkMethodLists(values)
  parseCorsOrigins(values)
  checkChainOptions(values)
  checkStateSources(values)

  // Default to one master and one gateway beside a real node. A second master would double the load on the node, and
  // may keep another copy of its state.
  const redundancy = values.clientUrl === undefined ? 2 : 1

  // Lower the default of `--min-free-disk` if the node is known to have disk space of its own, which Drover
  // cannot fill.
  const freeDiskBytesMin =
    origins.freeDiskBytesMin === 'default' && values.clientUrl !== undefined
      ? defaultFloorBeside(values.clientUrl, values.dataPath ?? tmpdir(), values.freeDiskBytesMin)
      : values.freeDiskBytesMin
  const given = Object.entries(origins)
    .filter(([, origin]) => origin === 'flag' || origin === 'environment')
    .map(([name]) => name)

  return {
    ...values,
    masters: values.masters ?? redundancy,
    gateways: values.gateways ?? redundancy,
    freeDiskBytesMin,
    given,
  }
}

/** Rejects `--genesis` and `--chain` without `--client`, because anvil's chain is fixed. */
function checkChainOptions({ clientUrl, genesisPath, chain }: OptionValues<typeof devOptions>): void {
  if (clientUrl !== undefined) return
  if (genesisPath === undefined && chain === undefined) return

  const chainFlag = genesisPath !== undefined ? '--genesis' : '--chain'
  throw new Fault(
    'options/invalid',
    `${chainFlag} applies only to an external node: add --client, or omit ${chainFlag}`,
  )
}

/** Rejects a source for state sync that is invalid, or that is given although no state is synced. */
function checkStateSources(values: OptionValues<typeof devOptions>): void {
  for (const enode of values.stateSyncEnodes) parseEnode(enode)

  const syncsState =
    values.clientUrl !== undefined && values.genesisPath === undefined && values.state === 'sync'
  const hasEnodes = values.stateSyncEnodes.length > 0
  if (!syncsState && (hasEnodes || values.rethDataPath !== undefined)) {
    const sourceFlag = hasEnodes ? '--state-sync-enode' : '--reth-datadir'
    throw new Fault(
      'options/invalid',
      `${sourceFlag} applies only to state sync: add --client, and omit --genesis and --state on-demand`,
    )
  }

  if (values.rethDataPath !== undefined && !existsSync(join(values.rethDataPath, 'db', 'mdbx.dat')))
    throw new Fault(
      'options/invalid',
      `cannot find db/mdbx.dat in ${values.rethDataPath}: set --reth-datadir to reth's --datadir, which this user must be able to read`,
    )
}
