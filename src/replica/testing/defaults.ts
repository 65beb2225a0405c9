/** The default options of a replica, which the simulator and tests override as they need. */
import { defaultsOf } from '#base/lib/testing/option-defaults.ts'
import { replicaOptions } from '#replica/rpc/options.ts'

export const REPLICA_DEFAULTS = { ...defaultsOf(replicaOptions), id: 'test', dataPath: '' }
