/** The declarative option tables of commands, and the types of their parsed values. */
import type { LimitUnit } from './limit.ts'

/** The headings of a command's help, in order. Options without a group come first. */
export const OPTION_GROUPS = [
  'With --members',
  'Cluster',
  'Node',
  'Storage',
  'Retention',
  'State sync',
  'Snapshots',
  'Verification',
  'JSON-RPC',
  'HTTP',
  'Routing',
  'Access control',
  'Limits',
  'Gateway group',
  'Control store',
  'Control store member',
  'Security',
  'Kafka',
  'etcd',
  'Telemetry',
  'Logging',
] as const

/** One option. Its flag, environment variable, config key, help, completion and docs all derive from this. */
export interface OptionSpec {
  /**
   * The flag in kebab-case without leading dashes: `block-time`. The environment variable is DROVER_ plus the
   * flag in upper snake case.
   */
  readonly flag: string
  readonly type: 'text' | 'integer' | 'duration' | 'bytes' | 'choice' | 'list' | 'switch' | 'horizon'
  /**
   * The default, written as a user would write it. An option without one is either `required` or optional.
   */
  readonly default?: string
  readonly required?: true
  readonly choices?: readonly string[]
  /** What a text must match. The error does not quote another text, which may be a misplaced secret. */
  readonly form?: { readonly pattern: RegExp; readonly expected: string }
  readonly min?: number
  readonly max?: number
  /**
   * The values that zero and `max` stand for, in an option that mirrors a node's flag. `max` is reth's word for the
   * highest 64-bit number, and covers every number that is too large to represent.
   */
  readonly aliases?: { readonly 0?: number; readonly max?: number }
  /** Set for a duration after which data is deleted. It refuses minutes, which may be meant as months. */
  readonly isRetention?: true
  /** The help text, which begins with a capital and has no final period. The default is appended to it. */
  readonly help: string
  /** The heading under which the help lists the option. */
  readonly group?: (typeof OPTION_GROUPS)[number]
  /** The placeholder in the help: `dir` in `--datadir <dir>`. */
  readonly value?: string
  /** What happens when the limit is exceeded. Present only if the option is a limit. */
  readonly over?: string
  /**
   * For a limit that Drover detects by itself unless the option is set: the value to use if detection fails.
   */
  readonly fallback?: number
  /** The unit of a limit that is not a size, a duration or a number of requests. */
  readonly unit?: LimitUnit
  /** What to redact in all output: the whole value, or all parts of a URL except scheme, host and port. */
  readonly secret?: 'value' | 'url'
  /**
   * The kind of service at this address. It determines which short forms are accepted, and which well-known
   * ports are reported as a mistake.
   */
  readonly address?: AddressKind
}

export type AddressKind =
  // HOST:PORT or unix:PATH of a Drover port. `control-members` are ID=ADDRESS; `snapshots` may be peer:ADDRESS.
  | ('feed' | 'link' | 'gossip' | 'control' | 'control-members' | 'snapshots')
  // The URL of a Drover process. `gateway-rpc` may be a WebSocket.
  | ('master' | 'gateway' | 'gateway-rpc')
  // The URL of a node, a JSON-RPC provider or another service.
  | ('client' | 'json-rpc' | 'http-service')

/**
 * How much history to keep: a number of blocks, a duration by block timestamps, a size, or everything. The first
 * two may also have a size, and then the bound that is reached first applies.
 */
export type Horizon =
  | { readonly kind: 'blocks'; readonly blocks: number; readonly bytes?: number }
  | { readonly kind: 'time'; readonly seconds: number; readonly bytes?: number }
  | { readonly kind: 'bytes'; readonly bytes: number }
  | { readonly kind: 'all' }

/** Maps each property name (camelCase, units last) to its option. */
export type OptionTable = Readonly<Record<string, OptionSpec>>

/** The parsed values of a table: durations in milliseconds, sizes in bytes. */
export type OptionValues<T extends OptionTable> = {
  readonly [K in keyof T]:
    | Value<T[K]>
    | (T[K] extends { default: string } | { required: true } | { type: 'switch' } ? never : undefined)
}
type Value<S extends OptionSpec> = S['type'] extends 'integer' | 'duration' | 'bytes'
  ? number
  : S['type'] extends 'list'
    ? readonly string[]
    : S['type'] extends 'switch'
      ? boolean
      : S['type'] extends 'horizon'
        ? Horizon
        : string
