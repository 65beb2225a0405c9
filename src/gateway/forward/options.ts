/** Options that decide where a gateway sends a call. */
import type { OptionTable } from '#lib/options.ts'

export const routeOptions = {
  upstreams: {
    flag: 'upstreams',
    type: 'list',
    default: '',
    value: 'URL,…',
    secret: 'url',
    help: "archive nodes or providers, for calls that neither a replica nor a master's client can answer",
  },
  privateRelays: {
    flag: 'private-relays',
    type: 'list',
    default: '',
    value: 'URL,…',
    secret: 'url',
    help: 'endpoints that take eth_sendRawTransaction and keep it out of the public pool, for private transactions',
  },
  cacheBytes: {
    flag: 'cache-size',
    type: 'bytes',
    default: '32MiB',
    min: 0,
    help: 'answers to repeated calls that are kept until the head moves; with 0 every call goes to a replica',
    over: 'those that were not asked for the longest are dropped',
  },
} as const satisfies OptionTable
