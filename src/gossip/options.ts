/**
 * Options of every process that can be a member. With neither of them, a process has no part in the overlay.
 */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const overlayOptions = {
  join: {
    flag: 'join',
    type: 'list',
    default: '',
    value: 'ADDRESS,…',
    help: 'the --gossip-listen address of any member, or of several: this process joins their overlay',
  },
  gossipListen: {
    flag: 'gossip-listen',
    type: 'text',
    value: 'ADDRESS',
    help: 'host:port or unix:PATH at which other members reach this process (default with --join: any port of 127.0.0.1)',
  },
} as const satisfies OptionTable

export type OverlayOptions = OptionValues<typeof overlayOptions>
