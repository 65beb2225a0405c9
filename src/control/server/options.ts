/** Options of a member of the control store, in `drover control serve` or embedded in a gateway. */
import type { OptionTable } from '#lib/options.ts'

export const memberOptions = {
  controlId: {
    flag: 'control-id',
    type: 'integer',
    min: 1,
    value: 'ID',
    help: 'be the member of the control store with this number; a number is never used twice',
  },
  controlDataPath: { flag: 'control-datadir', type: 'text', value: 'DIR', help: "that member's own folder" },
  controlInitialCluster: {
    flag: 'control-initial-cluster',
    type: 'list',
    value: 'ID=HOST:PORT,…',
    help: 'the first members, the same list at each; any other member waits for `drover control add`',
  },
  controlListen: {
    flag: 'control-listen',
    type: 'text',
    value: 'ADDRESS',
    help: 'where members and clients connect (default: its address among the founders, or 127.0.0.1:8670)',
  },
  controlHost: {
    flag: 'control-host',
    type: 'text',
    default: '127.0.0.1',
    value: 'HOST',
    help: "address of that member's HTTP",
  },
  controlPort: {
    flag: 'control-port',
    type: 'integer',
    min: 0,
    max: 65_535,
    value: 'PORT',
    help: 'its port, for JSON requests and /metrics (0: any; default: no HTTP)',
  },
  controlToken: {
    flag: 'control-token',
    type: 'text',
    value: 'TEXT',
    secret: 'value',
    help: 'bearer token of those requests; needed beyond this machine, and in a cluster with a secret',
  },
  controlTokenPath: {
    flag: 'control-token-file',
    type: 'text',
    value: 'FILE',
    help: 'file that holds the token',
  },
  electionMs: {
    flag: 'control-election-timeout',
    type: 'duration',
    default: '150ms',
    min: 50,
    max: 10_000,
    help: 'a silent leader is replaced after one to two times this; at least ten round trips',
  },
  snapshotAfterBytes: {
    flag: 'control-snapshot-threshold',
    type: 'bytes',
    default: '2MiB',
    min: 1_024,
    help: 'log of the control store between two snapshots',
  },
  sizeBytesMax: {
    flag: 'control-max-size',
    type: 'bytes',
    default: '8MiB',
    help: 'keys and values of the control store, each key counted with 125 bytes more',
    over: 'a write that adds bytes is refused (`control/full`)',
  },
} as const satisfies OptionTable
