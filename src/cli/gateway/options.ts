/** Options of a gateway's public and admin ports: API keys, HTTPS and the audit log (docs/edge.md). */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const edgeOptions = {
  keys: {
    flag: 'keys',
    type: 'text',
    value: 'file|control',
    group: 'Access control',
    help: 'Require an API key from this JSON file or from the control store. Changes apply immediately',
  },
  costs: {
    flag: 'costs',
    type: 'list',
    default: '',
    value: 'method=units,...',
    group: 'Access control',
    help: 'Override the rate-limit cost of methods, as in eth_call=10,trace_*=200',
  },
  httpsCertPath: {
    flag: 'https-cert',
    type: 'text',
    value: 'file',
    group: 'JSON-RPC',
    help: 'Serve HTTPS and WSS with this PEM certificate chain. Reloaded when it changes',
  },
  httpsKeyPath: {
    flag: 'https-key',
    type: 'text',
    value: 'file',
    group: 'JSON-RPC',
    help: 'Private key of --https-cert, in PEM',
  },
  adminPort: {
    flag: 'admin-port',
    type: 'integer',
    min: 0,
    max: 65_535,
    value: 'port',
    group: 'Access control',
    help: 'Move /metrics, /status and /keys to this port, which also serves JSON-RPC without an API key',
  },
  adminHost: {
    flag: 'admin-host',
    type: 'text',
    default: '127.0.0.1',
    value: 'host',
    group: 'Access control',
    help: 'Listen address of --admin-port',
  },
  auditPath: {
    flag: 'audit-log',
    type: 'text',
    value: 'file',
    group: 'Access control',
    help: 'Write an audit log of JSON lines to this file',
  },
  audit: {
    flag: 'audit-level',
    type: 'choice',
    choices: ['events', 'all'],
    default: 'events',
    group: 'Access control',
    help: 'What to audit: events logs transactions, rejections and key changes; all adds every request',
  },
  auditBytesMax: {
    flag: 'audit-log-max-size',
    type: 'bytes',
    default: '1GiB',
    min: 1_024,
    group: 'Access control',
    help: 'Maximum size of the audit log',
    over: 'the log is rotated to FILE.1, replacing the previous one',
  },
} as const satisfies OptionTable

export type EdgeOptions = OptionValues<typeof edgeOptions>
