// Package admin implements the operations of the API on a running node. It knows nothing of HTTP, roles or
// tokens in requests; the API's server checks those before it calls Service.
//
// The operations are grouped by the kind of object on which they act. Each kind has one small type (disks,
// snapshots, nodes, ...), and Service embeds them all, together with those of package access. Every operation that changes something takes the
// same steps:
//
//  1. Resolve names, and check the things that the cluster state does not record, such as sessions and free
//     space.
//  2. Propose the command. Package meta validates it again when every node applies it.
//  3. Call core.publish, which waits until all nodes serve the result and converts errors.
//  4. Log the change, and describe the result in the types of package api.
package admin
