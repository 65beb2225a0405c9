/** The default options of a master, which the simulator and tests override as they need. */
import { defaultsOf } from '#base/lib/testing/option-defaults.ts'
import { masterOptions } from '#master/options.ts'

export const MASTER_DEFAULTS = { ...defaultsOf(masterOptions), id: 'test' }
