// Package web is the dashboard: pages that show a cluster, and forms that change it. Every node
// serves it under /ui/, on the port of the API.
//
//	browser -- GET a page ----------> view --> kept lists --> Source (package appliance)
//	        <- a tick, by SSE ------- stream --'
//	        -- POST a form ---------> action --> the API's own handler, with the user's token
//
// Pages are made on the node by html/template, and work without scripts. With scripts, a stream
// of server-sent events brings a tick each second, and at once when a node's state changes. On a
// tick the charts (uPlot) get their points, and htmx fetches the page again and morphs it into
// the one that is shown, so that focus and selection stay.
//
// It knows the cluster only through the types of package api. It decides nothing: what a role may
// do, and what is refused, is the API's matter. Everything that a page needs is embedded;
// static/lib has the libraries of others, with their licences and checksums.
package web
