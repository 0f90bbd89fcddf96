// Package admin implements the operations of the API on a running node. It knows nothing of HTTP,
// roles or tokens in requests; the API's server checks those before it calls Service.
//
// Each noun has one small type (disks, snapshots, targets, ...), and Service embeds them all. An operation
// that changes something has the same steps throughout:
//
//  1. Resolve names, and check what the cluster state cannot know, such as sessions and free space.
//  2. Propose the command. Package meta validates it again when every node applies it.
//  3. Call core.publish, which waits until all nodes serve the result and converts errors.
//  4. Log the change, and describe the result in the types of package api.
package admin
