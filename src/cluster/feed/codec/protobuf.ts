/** Re-exports the protobuf runtime. Apart from the generated code, no other module imports it. */
export { create, fromBinary, toBinary } from '@bufbuild/protobuf'
