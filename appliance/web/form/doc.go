// Package form derives the dashboard's forms from the operations of the API.
//
//	server.Operation + a row of the table --> Task --Open--> Form --> Inputs    what the page shows
//	                                            |                 --> Commands  the equivalent command lines
//	         a command line --Match--> Link <---'                 --> Submit    the request
//
// An operation provides the role, and the fields with their types and descriptions. A row (disks.go, targets.go,
// protection.go, cluster.go) adds a title, an explanation, labels and the command. Several rows may share an
// operation. A field that none of them mentions appears in one of them, so a new field needs no change here.
//
// The parameters of an operation's path are the form's subjects. They are named after their nouns, such as disk or
// target, and come from the form's URL. All other values are text as people type it, until Submit converts them.
//
// The package knows no HTML, and reaches the cluster only through the client of the person who uses the form.
package form
