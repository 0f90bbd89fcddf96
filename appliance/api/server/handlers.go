package server

import (
	"context"

	"petal/appliance/api"
	"petal/appliance/api/internal/protocol"
)

// handler registers the operation of a route. The functions in this file make a handler from a Service
// method. Each is named after the arguments that the method takes: nameBody, for example, is for a method
// with a name and a body. The functions whose names end in "action" are for methods that return only an
// error.
type handler func(*router, route)

type response[T any] struct {
	Warnings []string `header:"Petal-Warning" doc:"a warning about the result, as a quoted string"`
	Body     T
}

type emptyResponse struct {
	Warnings []string `header:"Petal-Warning" doc:"a warning about the result, as a quoted string"`
}

// result handles a request of type I, whose field tags tell huma where each value comes from.
func result[I, O any](f func(context.Context, *I) (O, error)) handler {
	return register(func(ctx context.Context, in *I, warnings *[]string) (*response[O], error) {
		out, err := f(ctx, in)
		c := callOf(ctx)
		return &response[O]{c.narrowedWarnings(*warnings), narrowed(c, out)}, err
	})
}

// action is like result for a response without a body.
func action[I any](f func(context.Context, *I) error) handler {
	return register(func(ctx context.Context, in *I, warnings *[]string) (*emptyResponse, error) {
		err := f(ctx, in)
		return &emptyResponse{callOf(ctx).narrowedWarnings(*warnings)}, err
	})
}

func plain[O any](f func(context.Context) (O, error)) handler {
	return result(func(ctx context.Context, _ *struct{}) (O, error) { return f(ctx) })
}

func name[O any](f func(context.Context, string) (O, error)) handler {
	return result(func(ctx context.Context, in *byName) (O, error) { return f(ctx, in.Name) })
}

func body[B, O any](f func(context.Context, B) (O, error)) handler {
	return result(func(ctx context.Context, in *byBody[B]) (O, error) { return f(ctx, in.Body) })
}

func nameBody[B, O any](f func(context.Context, string, B) (O, error)) handler {
	return result(func(ctx context.Context, in *byNameBody[B]) (O, error) { return f(ctx, in.Name, in.Body) })
}

func plainAction(f func(context.Context) error) handler {
	return action(func(ctx context.Context, _ *struct{}) error { return f(ctx) })
}

func nameAction(f func(context.Context, string) error) handler {
	return action(func(ctx context.Context, in *byName) error { return f(ctx, in.Name) })
}

func bodyAction[B any](f func(context.Context, B) error) handler {
	return action(func(ctx context.Context, in *byBody[B]) error { return f(ctx, in.Body) })
}

// The types of requests. Their field names, in lower case, are keys in the audit log.
type (
	byBody[T any] struct{ Body T }
	byName        struct {
		Name string `path:"name"`
	}
	byNameBody[T any] struct {
		Name string `path:"name"`
		Body T
	}
	byNameForce struct {
		Name  string `path:"name"`
		Force bool   `query:"force"`
	}
	byDeletion struct {
		Name string `path:"name"`
		api.DeleteDisk
	}
	byRemoval struct {
		Name string `path:"name"`
		api.Removal
	}
	byDisk struct {
		Disk string `query:"disk" scope:"disk" doc:"list only the snapshots of this disk"`
		Name string `query:"name" scope:"-" doc:"without disk: list only the snapshots of this name"`
		Cut  string `query:"cut" scope:"-" doc:"without disk: list only the snapshots with this cut"`
	}
	bySnapshot struct {
		Name     string `path:"name"`
		Snapshot string `path:"snapshot" scope:"-"`
	}
	byLock struct {
		Name     string `path:"name"`
		Snapshot string `path:"snapshot" scope:"-"`
		Body     api.Lock
	}
	byLUN struct {
		Name  string `path:"name"`
		LUN   uint16 `path:"lun" maximum:"255"`
		Force bool   `query:"force"`
	}
	byMask struct {
		Name string `path:"name"`
		LUN  uint16 `path:"lun" maximum:"255"`
		Body protocol.HostsBody
	}
	byUser struct {
		Name string `path:"name"`
		For  string `path:"for" scope:"host"`
		Body api.CHAPAccount
	}
	byBrick struct {
		Name  string `path:"name"`
		Brick uint32 `path:"brick"`
	}
	byBrickDrain struct {
		Name  string `path:"name"`
		Brick uint32 `path:"brick"`
		Body  protocol.OnBody
	}
	byAfter struct {
		After uint64 `query:"after"`
	}
	byContents struct {
		Name string `path:"name"`
		api.Contents
	}
	byReceive struct {
		Name string `path:"name"`
		api.Receive
		upload
	}
	byReached struct {
		Name string `path:"name"`
		api.Reached
	}
)
