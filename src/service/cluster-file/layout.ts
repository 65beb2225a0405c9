/**
 * Defines the keys of the cluster file. A key is an option's flag in camelCase, so the reader, the JSON
 * schema and the commands all derive from the same option tables. This file imports only those tables,
 * because the commands take 50 MB to load.
 */
import { controlOptions } from '#service/options/roles/control.ts'
import { dashboardCommandOptions } from '#service/options/roles/dashboard.ts'
import { commandOptions as gatewayOptions } from '#service/options/roles/gateway.ts'
import { masterCommandOptions } from '#service/options/roles/master.ts'
import { replicaCommandOptions } from '#service/options/roles/replica.ts'
import { feedCommandOptions } from '#service/options/roles/feed.ts'
import { feedOptions } from '#service/runtime/feed.ts'
import { logOptions } from '#service/runtime/output/logging.ts'
import { secretOptions } from '#service/runtime/credentials/secret.ts'
import { tlsOptions } from '#service/runtime/credentials/tls.ts'
import { keepOption, scheduleOptions } from '#service/options/roles/snapshot.ts'
import { embeddedMemberOptions } from '#cluster/control/server/options.ts'
import { gossipOptions } from '#cluster/gossip/options.ts'
import type { OptionSpec, OptionTable } from '#base/lib/options.ts'
import { floorOptions } from '#base/io/storage/disk-floor.ts'
import { masterOptions } from '#master/options.ts'
import { listenOptions } from '#cluster/net/options.ts'
import { repositoryOptions } from '#cluster/snapshot/options.ts'
import { responseSizeOptions } from '#base/io/storage/spools.ts'

/** The roles that a machine may list. */
export const ROLES = ['master', 'replica', 'gateway', 'dashboard'] as const
export type Role = (typeof ROLES)[number]

/** Maps each key of a section to its option. */
export type Keys = Readonly<Record<string, OptionSpec>>

export const DEFAULT_DATADIR = '/var/lib/drover'

/** The flags that are the same for all processes, and therefore have no key in a role's section. */
const CLUSTER_WIDE =
  /^(cluster|chain|feed|join|control|generation|accept-history-loss|log-format|secret(-file)?|(tls|kafka|etcd)-.*)$/

const internalPort = listenOptions("the machine's address, with the role's usual port")

/** The options of each process. */
export const PROCESS_OPTIONS = {
  master: { ...masterCommandOptions, ...internalPort },
  replica: { ...replicaCommandOptions, ...internalPort },
  gateway: { ...gatewayOptions, ...embeddedMemberOptions, controlCachePath: controlOptions.controlCachePath },
  dashboard: { ...dashboardCommandOptions, ...internalPort },
  feed: { ...feedCommandOptions, ...internalPort },
  control: { ...embeddedMemberOptions, ...internalPort },
} as const satisfies Record<Role | 'feed' | 'control', OptionTable>

/** The keys at the top level of the file, apart from its sections. */
export const TOP_KEYS: Keys = {
  cluster: {
    flag: 'cluster',
    type: 'text',
    required: true,
    help: 'Name of the cluster. It is part of the Kafka topic, and the prefix of its keys in etcd',
  },
  chain: {
    ...masterOptions.chain,
    required: true,
    help: masterOptions.chain.help.replace(/ \(default.*/, ''),
  },
  datadir: {
    flag: 'datadir',
    type: 'text',
    value: 'dir',
    default: DEFAULT_DATADIR,
    help: 'Directory in which each role gets a folder',
  },
  join: { ...gossipOptions.join, help: 'Addresses of some members, in a file without machines' },
  ...keysOf({ ...floorOptions, ...responseSizeOptions, ...secretOptions, ...logOptions }),
}

/** The keys of a machine, apart from its role sections. */
export const MACHINE_KEYS: Keys = {
  address: {
    flag: 'address',
    type: 'text',
    required: true,
    help: 'IP address or host name at which the other machines reach this one',
  },
  host: {
    flag: 'host',
    type: 'text',
    value: 'host',
    help: 'Address to listen on in place of address, such as 0.0.0.0 behind NAT',
  },
  roles: {
    flag: 'roles',
    type: 'list',
    required: true,
    choices: ROLES,
    help: 'Roles that this machine runs',
  },
  datadir: { flag: 'datadir', type: 'text', value: 'dir', help: 'Replaces the top-level datadir' },
}

/** The keys of each role's section, at the top level or in a machine's entry. */
export const ROLE_SECTIONS = {
  master: sectionOf(PROCESS_OPTIONS.master),
  replica: sectionOf(PROCESS_OPTIONS.replica),
  gateway: sectionOf(PROCESS_OPTIONS.gateway),
  dashboard: sectionOf(PROCESS_OPTIONS.dashboard),
} satisfies Record<Role, Keys>

/** The keys of each top-level section, apart from `machines`. */
export const SECTIONS = {
  tls: { cert: tlsOptions.tlsCertPath, key: tlsOptions.tlsKeyPath, ca: tlsOptions.tlsCaPath },
  feed: {
    kafka: { flag: 'kafka', type: 'list', help: 'Kafka brokers, each as HOST:PORT' },
    generation: {
      flag: 'generation',
      type: 'integer',
      min: 1,
      default: '1',
      help: 'Generation of the feed. Raise it to replace the feed and all stores',
    },
    ...keysOf(feedOptions, /^kafka-/),
    embedded: {
      flag: 'embedded',
      type: 'text',
      help: "Machine that hosts the embedded feed or, in a file without machines, the feed host's HOST:PORT",
    },
    ...sectionOf(PROCESS_OPTIONS.feed),
    acceptHistoryLoss: feedCommandOptions.acceptHistoryLoss,
  },
  control: {
    etcd: { flag: 'etcd', type: 'list', help: 'Client URLs of the etcd members' },
    ...keysOf(controlOptions, /^etcd-/),
    standalone: {
      flag: 'standalone',
      type: 'text',
      help: "HOST:PORT at which the built-in store runs as one process, instead of inside the gateways. HOST is a machine's address",
    },
    members: {
      flag: 'members',
      type: 'list',
      help: 'Advertised addresses of the gateways that embed the built-in store, in a file without machines',
    },
  },
  snapshots: {
    url: {
      flag: 'snapshots',
      type: 'text',
      required: true,
      help: 'Where snapshots are kept: s3://BUCKET/PREFIX, or a directory that all machines share',
    },
    every: { ...scheduleOptions.everyMs, default: '24h', help: 'Interval between snapshots' },
    keep: { ...keepOption, default: '3', help: 'Number of snapshots to keep' },
    trim: scheduleOptions.trim,
    retentionTime: scheduleOptions.retainAgeMs,
    s3Endpoint: repositoryOptions.s3Endpoint,
    dutyCycle: scheduleOptions.loadPercent,
    trie: scheduleOptions.trie,
  },
  ...ROLE_SECTIONS,
} as const satisfies Record<string, Keys>

export type SectionName = keyof typeof SECTIONS

/** Returns the key of a flag: `state-history` is `stateHistory`. */
export function keyOf(flag: string): string {
  return flag.replaceAll(/-(\w)/g, (_, letter: string) => letter.toUpperCase())
}

/** Replaces each flag in a message with its key. */
export function withKeys(message: string): string {
  return message.replaceAll(/--([a-z][a-z-]*)/g, (_, flag: string) => keyOf(flag))
}

/** Returns the keys of the options whose flags match. */
function keysOf(table: OptionTable, flags = /./): Keys {
  const specs = Object.values(table).filter(({ flag }) => flags.test(flag))
  return Object.fromEntries(specs.map((spec) => [keyOf(spec.flag), spec]))
}

/**
 * Returns the keys of a role's section. None of them is required, because a machine's entry may supply the
 * value, or it may be derived.
 */
function sectionOf(table: OptionTable): Keys {
  const specs = Object.values({ ...table, ...logOptions }).filter(({ flag }) => !CLUSTER_WIDE.test(flag))
  return Object.fromEntries(specs.map(({ required: _, ...spec }: OptionSpec) => [keyOf(spec.flag), spec]))
}
