/** The default options of a gateway, which the simulator and tests override as they need. */
import { defaultsOf } from '#base/lib/testing/option-defaults.ts'
import { gatewayOptions } from '#gateway/options.ts'

export const GATEWAY_DEFAULTS = { ...defaultsOf(gatewayOptions), id: 'test' }
