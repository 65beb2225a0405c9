/** Options of the ports of a gateway (docs/edge.md). */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const edgeOptions = {
  keys: {
    flag: 'keys',
    type: 'text',
    value: 'FILE|control',
    help: 'requests need an API key of this JSON file, or of the control store; changes count at once',
  },
  costs: {
    flag: 'costs',
    type: 'list',
    default: '',
    value: 'METHOD=UNITS,…',
    help: 'other prices in cost units, as in eth_call=10,trace_*=200',
  },
  httpsCertPath: {
    flag: 'https-cert',
    type: 'text',
    value: 'FILE',
    help: 'PEM certificate chain: --port then serves HTTPS and WSS; it is read again when it changes',
  },
  httpsKeyPath: { flag: 'https-key', type: 'text', value: 'FILE', help: 'PEM private key of --https-cert' },
  adminPort: {
    flag: 'admin-port',
    type: 'integer',
    min: 0,
    max: 65_535,
    help: 'port for /metrics, /status, /keys and JSON-RPC without a key; --port then hides these pages',
  },
  adminHost: { flag: 'admin-host', type: 'text', default: '127.0.0.1', help: 'where --admin-port listens' },
  auditPath: {
    flag: 'audit-log',
    type: 'text',
    value: 'FILE',
    help: 'file for the audit log, as lines of JSON',
  },
  audit: {
    flag: 'audit-level',
    type: 'choice',
    choices: ['events', 'all'],
    default: 'events',
    help: 'events: transactions, refusals and changes of keys; all: every request too',
  },
  auditBytesMax: {
    flag: 'audit-log-max-size',
    type: 'bytes',
    default: '1GiB',
    min: 1_024,
    help: 'size of the audit log',
    over: 'it is renamed to FILE.1, which replaces the one before',
  },
} as const satisfies OptionTable

export type EdgeOptions = OptionValues<typeof edgeOptions>
